//! Ways between regions, to cut, heal or change several of them at once.

/// A set of ways. Each leads from one region to another; regions are given by their positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ways {
    All,
    /// All ways to and from one region.
    Around(usize),
    /// Only the way from the first region to the second.
    OneWay(usize, usize),
}

impl Ways {
    /// Each way as (from, to), in a cluster of `regions` regions.
    pub fn among(self, regions: usize) -> Vec<(usize, usize)> {
        match self {
            Ways::All => {
                (0..regions).flat_map(|to| (0..to).flat_map(move |from| [(from, to), (to, from)])).collect()
            }
            Ways::Around(one) => {
                let others = (0..regions).filter(move |other| *other != one);
                others.flat_map(|other| [(one, other), (other, one)]).collect()
            }
            Ways::OneWay(from, to) => vec![(from, to)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_are_those_that_are_named() {
        assert_eq!(Ways::Around(1).among(3), [(1, 0), (0, 1), (1, 2), (2, 1)]);
        assert_eq!(Ways::All.among(3), [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)]);
        assert_eq!(Ways::OneWay(2, 0).among(3), [(2, 0)]);
    }
}
