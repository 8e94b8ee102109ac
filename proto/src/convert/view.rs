//! A view crosses the wire as its record.

use super::field::ConvertError;
use crate::{api, v1};
use regent_core::log::state;
use regent_core::{explanation, union};

macro_rules! through_record {
    ($($module:ident::$name:ident),*) => {$(
        impl From<api::$name> for v1::$name {
            fn from(view: api::$name) -> v1::$name {
                $module::$name::from(view).into()
            }
        }

        impl TryFrom<v1::$name> for api::$name {
            type Error = ConvertError;
            fn try_from(wire: v1::$name) -> Result<api::$name, ConvertError> {
                $module::$name::try_from(wire).map(Into::into)
            }
        }
    )*};
}

through_record!(state::Group, state::Change, union::Union, explanation::Explanation);
