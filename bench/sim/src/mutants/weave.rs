//! Inserts all mutants of a file into its text, each behind the switch, and maps positions in the result back
//! to mutants.

use super::find::{Change, Mutant};
use std::cmp::Reverse;
use std::ops::Range;

/// A file with its mutants inserted.
#[derive(Debug)]
pub struct Woven {
    /// The text to compile.
    pub text: String,
    places: Vec<Place>,
}

/// The text that one mutant inserted.
#[derive(Debug)]
struct Place {
    number: u32,
    /// The inserted range: the switch and the replacement.
    own: Range<usize>,
    /// The range from the insertion to the end of the mutated code.
    whole: Range<usize>,
    /// The mutant removes a `return`, `break` or `continue`, so later code may use a moved value.
    goes_on: bool,
}

/// Inserts numbered mutants. The ranges of one file's mutants are either nested or disjoint.
pub fn weave<'m>(text: &str, mutants: impl Iterator<Item = (u32, &'m Mutant)>) -> Woven {
    let mut pieces = Vec::new();
    for (number, Mutant { range, change, .. }) in mutants {
        let on = format!("crate::mutant::on({number})");
        let (before, behind) = match change {
            Change::Instead(other) => (format!("(if {on} {{ {other} }} else {{ "), " })"),
            Change::LeftOut => (format!("if !{on} {{ "), " }"),
            Change::Never => (format!("!{on} && "), ""),
            Change::ArmLeftOut => (String::new(), ""),
        };
        let behind = if *change == Change::ArmLeftOut { format!(" if !{on}") } else { behind.to_string() };
        // One mutant may start where another ends. Of two that start or end together, the earlier one is the
        // outer one.
        let (start, end) = (range.start, range.end);
        pieces.push(((start, 1, Reverse(end), i64::from(number)), number, before));
        pieces.push(((end, 0, Reverse(start), -i64::from(number)), number, behind));
    }
    pieces.sort();
    let mut woven = Woven { text: String::new(), places: Vec::new() };
    let mut done = 0;
    for ((at, opens, ..), number, piece) in pieces {
        woven.text += &text[done..at];
        done = at;
        let put = woven.text.len()..woven.text.len() + piece.len();
        woven.text += &piece;
        match woven.places.iter_mut().find(|place| opens == 0 && place.number == number) {
            Some(place) => {
                place.whole.end = put.end;
                // For a match arm, the only insertion is the guard after the pattern.
                if place.own.start == place.own.end {
                    place.own = put;
                }
            }
            None => {
                let goes_on = ["return", "break", "continue"].iter().any(|way| text[at..].starts_with(way));
                woven.places.push(Place { number, own: put.clone(), whole: put, goes_on });
            }
        }
    }
    woven.text += &text[done..];
    woven
}

impl Woven {
    /// The mutant that caused an error at these ranges (the primary one first). `moved` marks a
    /// use-after-move error.
    pub fn blame(&self, places: &[Range<usize>], moved: bool) -> Option<u32> {
        let within =
            |one: &Range<usize>, other: &Range<usize>| other.start <= one.start && one.end <= other.end;
        let start = places.iter().map(|at| at.start).min()?;
        let all = start..places.iter().map(|at| at.end).max()?;
        let own = |at| self.places.iter().find(|place| within(at, &place.own));
        let way_out = || self.places.iter().rfind(|place| place.goes_on && within(&place.whole, &all));
        let around = |at| {
            let around = self.places.iter().filter(|place| within(at, &place.whole));
            around.min_by_key(|place| place.whole.len())
        };
        let inside = || self.places.iter().rfind(|place| within(&place.whole, &all));
        let blamed = places.iter().find_map(own).or_else(|| way_out().filter(|_| moved));
        blamed.or_else(|| places.iter().find_map(around)).or_else(inside).map(|place| place.number)
    }
}

#[cfg(test)]
mod tests {
    use super::super::find::find;
    use super::*;
    use std::slice::from_ref;

    const SOURCE: &str = "\
fn keep(&mut self, end: u64) -> bool {
    if end < self.end && !self.closed {
        return false;
    }
    self.end = end.max(4);
    true
}

const fn fixed(a: u64) -> u64 {
    a + 1
}

#[cfg(test)]
mod tests {
    fn sum(a: u64) -> u64 {
        a + 1
    }
}
";

    #[test]
    fn every_mutant_is_generated_once_and_none_in_tests_or_constants() {
        let found: Vec<String> = find(SOURCE).expect("it is Rust").iter().map(|of| of.what(SOURCE)).collect();
        let expected = [
            "keep: `true` is `!(true)`",
            "keep: `self.end = end.max(4);` is left out",
            "keep: `end < self.end && !self.closed` is `!(end < self.end && !self.closed)`",
            "keep: `end < self.end && !self.closed` is `end < self.end || !self.closed`",
            "keep: `end < self.end` is `end <= self.end`",
            "keep: `!self.closed` is `self.closed`",
            "keep: `return false;` is left out",
            "keep: `end.max(4)` is `end.min(4)`",
        ];
        let (mut found, mut expected) = (found, expected.map(str::to_string));
        found.sort();
        expected.sort();
        assert_eq!(found, expected);
    }

    #[test]
    fn inserted_mutants_nest_and_errors_are_attributed_to_them() {
        let mutants = find(SOURCE).expect("it is Rust");
        let woven = weave(SOURCE, (1..).zip(&mutants));
        assert!(syn::parse_file(&woven.text).is_ok(), "{}", woven.text);
        for (number, mutant) in (1..).zip(&mutants) {
            assert!(woven.text.contains(&format!("crate::mutant::on({number})")));
            if let Change::Instead(other) = &mutant.change {
                let at = woven.text.find(&format!("on({number}) {{ {other} }}")).expect("it was put in");
                assert_eq!(woven.blame(from_ref(&(at..at + 4)), false), Some(number));
            }
        }
        let whole = weave(SOURCE, std::iter::empty());
        assert_eq!((whole.text.as_str(), whole.blame(from_ref(&(0..9)), false)), (SOURCE, None));
    }
}
