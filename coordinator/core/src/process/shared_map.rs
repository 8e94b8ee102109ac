//! An ordered map that is cheap to copy: copies share their values, and most of their structure. So the log can
//! change one group of many while others read the state as it was.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Index;
use std::sync::Arc;

/// The most entries in a part. A change copies the pointers of one part.
const PART: usize = 64;

type Part<K, V> = Vec<(K, Arc<V>)>;

#[derive(Clone)]
pub struct SharedMap<K, V> {
    /// In the order of the keys. No part is empty.
    parts: Vec<Arc<Part<K, V>>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> SharedMap<K, V> {
        SharedMap { parts: Vec::new() }
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn new() -> SharedMap<K, V> {
        SharedMap::default()
    }

    /// The part that has the key or would get it, and the place in it.
    fn place(&self, key: &K) -> (usize, Result<usize, usize>) {
        let part = self.parts.partition_point(|part| part[0].0 <= *key).saturating_sub(1);
        let place =
            self.parts.get(part).map_or(Err(0), |part| part.binary_search_by(|(known, _)| known.cmp(key)));
        (part, place)
    }

    /// The value, to be shared.
    pub fn get_shared(&self, key: &K) -> Option<&Arc<V>> {
        let (part, place) = self.place(key);
        Some(&self.parts.get(part)?.get(place.ok()?)?.1)
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.get_shared(key).map(Arc::as_ref)
    }

    pub fn contains_key(&self, key: &K) -> bool {
        self.get_shared(key).is_some()
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (part, place) = self.place(key);
        let place = place.ok()?;
        Some(Arc::make_mut(&mut Arc::make_mut(&mut self.parts[part])[place].1))
    }

    pub fn insert(&mut self, key: K, value: V) {
        let value = Arc::new(value);
        let (part, place) = self.place(&key);
        let Some(entries) = self.parts.get_mut(part).map(Arc::make_mut) else {
            return self.parts.push(Arc::new(vec![(key, value)]));
        };
        match place {
            Ok(at) => entries[at].1 = value,
            Err(at) => entries.insert(at, (key, value)),
        }
        if entries.len() > PART {
            let upper = entries.split_off(PART / 2);
            self.parts.insert(part + 1, Arc::new(upper));
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (part, place) = self.place(key);
        let place = place.ok()?;
        let entries = Arc::make_mut(&mut self.parts[part]);
        let (_, value) = entries.remove(place);
        if entries.is_empty() {
            self.parts.remove(part);
        }
        Some(Arc::unwrap_or_clone(value))
    }
}

impl<K, V> SharedMap<K, V> {
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.iter_shared().map(|(key, value)| (key, value.as_ref()))
    }

    pub fn iter_shared(&self) -> impl Iterator<Item = (&K, &Arc<V>)> {
        self.parts.iter().flat_map(|part| part.iter()).map(|(key, value)| (key, value))
    }

    /// The entries that are new or changed since `before`, and the keys that are gone. A value that is still shared
    /// has not changed.
    pub fn since<'a>(&'a self, before: &'a SharedMap<K, V>) -> (Vec<(&'a K, &'a V)>, Vec<&'a K>)
    where
        K: Ord,
    {
        let (mut changed, mut gone) = (Vec::new(), Vec::new());
        let mut old = before.iter_shared().peekable();
        for (key, value) in self.iter_shared() {
            while let Some((lost, _)) = old.next_if(|(known, _)| *known < key) {
                gone.push(lost);
            }
            let same = old.next_if(|(known, _)| *known == key);
            if same.is_none_or(|(_, known)| !Arc::ptr_eq(known, value)) {
                changed.push((key, value.as_ref()));
            }
        }
        gone.extend(old.map(|(lost, _)| lost));
        (changed, gone)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    pub fn len(&self) -> usize {
        self.parts.iter().map(|part| part.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }
}

impl<K: Ord + Clone, V: Clone> Index<&K> for SharedMap<K, V> {
    type Output = V;
    fn index(&self, key: &K) -> &V {
        let (part, place) = self.place(key);
        &self.parts[part][place.unwrap_or(usize::MAX)].1
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> SharedMap<K, V> {
        let mut map = SharedMap::new();
        entries.into_iter().for_each(|(key, value)| map.insert(key, value));
        map
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &SharedMap<K, V>) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: Hash, V: Hash> Hash for SharedMap<K, V> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.len().hash(hasher);
        self.iter().for_each(|entry| entry.hash(hasher));
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The same text as that of a [`BTreeMap`].
impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SharedMap<K, V>, D::Error> {
        BTreeMap::deserialize(deserializer).map(SharedMap::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_holds_the_same_as_an_ordinary_map_and_copies_do_not_change() {
        let (mut map, mut expected) = (SharedMap::new(), BTreeMap::new());
        let (mut copy, mut before) = (map.clone(), expected.clone());
        for step in 0..20_000_u64 {
            let key = step.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54;
            // It grows at first, and is almost empty in the end.
            if step % 5 < step / 4_000 {
                assert_eq!(map.remove(&key), expected.remove(&key));
            } else if let Some(value) = map.get_mut(&key) {
                *value += 1;
                *expected.get_mut(&key).unwrap() += 1;
            } else {
                map.insert(key, step);
                expected.insert(key, step);
            }
            assert_eq!(map.get(&key), expected.get(&key));
            if step % 500 == 0 {
                assert!(map.iter().eq(&expected) && map.len() == expected.len());
                assert!(copy.iter().eq(&before), "a copy has changed");
                let (changed, gone) = map.since(&copy);
                gone.into_iter().for_each(|key| assert!(before.remove(key).is_some()));
                before.extend(changed);
                assert_eq!(before, expected);
                assert!(map.parts.iter().all(|part| (1..=PART).contains(&part.len())));
                (copy, before) = (map.clone(), expected.clone());
            }
        }
        let text = serde_json::to_string(&before).unwrap();
        assert_eq!(serde_json::to_string(&copy).unwrap(), text);
        assert_eq!(serde_json::from_str::<SharedMap<u64, u64>>(&text).unwrap(), copy);
    }
}
