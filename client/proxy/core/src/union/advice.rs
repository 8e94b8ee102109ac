//! What to do if the proxy gets no token from a region.

/// Where the attempt failed.
#[derive(Clone, Copy)]
pub enum Step {
    Login,
    Query,
}

impl Step {
    /// What to append to an error with this SQLSTATE.
    pub fn advice(self, code: &str) -> &'static str {
        match (self, code) {
            (Step::Login, "42501") => ". Grant CONNECT on the union's database to regent_proxy",
            // The agents install the schema regent, and open it to all roles only when every region is ready.
            (Step::Query, "3F000" | "42883" | "42501") => {
                ". This is expected while the union is being created or upgraded. If it lasts, see `regent union status`"
            }
            _ => "",
        }
    }
}
