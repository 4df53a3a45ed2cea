//! Infers the types of a statement's parameters from where they stand.

use crate::error::{SqlError, sqlstate};
use crate::parse::Literals;
use crate::value::Kind;

/// The protocol cannot bind more.
const PARAMETERS_MAX: usize = u16::MAX as usize;

pub(super) struct Parameters<'a> {
    /// The types that the client gives them; 0 for none.
    declared: &'a [u32],
    kinds: Vec<Option<Kind>>,
    /// The strings that the other placeholders stand for.
    pub(super) literals: &'a Literals<'a>,
}

impl<'a> Parameters<'a> {
    pub(super) fn new(declared: &'a [u32], literals: &'a Literals<'a>) -> Parameters<'a> {
        Parameters { declared, kinds: Vec::new(), literals }
    }

    /// Records a use where `wanted` is expected. Returns the parameter's index, and the kind that it is read as.
    pub(super) fn note(&mut self, placeholder: &str, wanted: Kind) -> Result<(usize, Kind), SqlError> {
        let number = placeholder.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
        let Some(index) =
            number.filter(|number| (1..=PARAMETERS_MAX).contains(number)).map(|number| number - 1)
        else {
            return Err(SqlError::new(sqlstate::SYNTAX, format!("there is no parameter {placeholder}")));
        };
        if self.kinds.len() <= index {
            self.kinds.resize(index + 1, None);
        }
        let declared = self.declared.get(index).copied().filter(|oid| *oid != 0);
        let kind = match self.kinds[index] {
            Some(kind) if kind == wanted || kind.is_number() && wanted.is_number() => kind,
            Some(_) => {
                let why = format!("inconsistent types deduced for parameter {placeholder}");
                return Err(SqlError::new(sqlstate::AMBIGUOUS_PARAMETER, why));
            }
            None if wanted.is_number() => match declared {
                Some(oid) if !wanted.takes(oid) && Kind::Decimal.takes(oid) => Kind::Decimal,
                Some(oid) if !wanted.takes(oid) => Kind::Number,
                _ => wanted.max(Kind::Number),
            },
            None => wanted,
        };
        if declared.is_some_and(|oid| !kind.takes(oid)) {
            let why = format!("the declared type of parameter {placeholder} does not match its use");
            let hint = match kind {
                Kind::Time => "Pass a timestamptz: a date and time with a time zone.".into(),
                Kind::TextArray => "Declare it as text[].".into(),
                _ => format!("Declare it as {}.", kind.to_type()),
            };
            return Err(SqlError::new(sqlstate::WRONG_TYPE, why).hint(hint));
        }
        self.kinds[index] = Some(kind);
        Ok((index, kind))
    }

    /// The kind that an earlier use or the client's declaration gives a parameter.
    pub(super) fn known(&self, placeholder: &str) -> Option<Kind> {
        let index = placeholder.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)?;
        let declared = || {
            let oid = self.declared.get(index)?;
            let mut kinds = [Kind::Text, Kind::Number, Kind::Decimal, Kind::Data, Kind::Time]
                .into_iter()
                .filter(|kind| kind.takes(*oid));
            kinds.next().filter(|_| kinds.next().is_none())
        };
        self.kinds.get(index).copied().flatten().or_else(declared)
    }

    pub(super) fn kinds(self) -> Result<Vec<Kind>, SqlError> {
        let kind = |(kind, number): (Option<Kind>, usize)| {
            kind.ok_or_else(|| {
                SqlError::new("42P18", format!("could not determine data type of parameter ${number}"))
            })
        };
        self.kinds.into_iter().zip(1..).map(kind).collect()
    }
}
