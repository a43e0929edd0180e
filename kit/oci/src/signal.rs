//! STOPSIGNAL: a signal by name or number.

use std::fmt;
use std::str::FromStr;

/// A valid Linux signal number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signal(u8);

/// The standard signals by number, from 1.
const NAMES: [&str; 31] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2",
    "PIPE", "ALRM", "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG",
    "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO", "PWR", "SYS",
];
/// The first real-time signal as C libraries number them, and the last.
const REAL_TIME: (u8, u8) = (34, 64);

impl Signal {
    /// The default stop signal.
    pub const TERM: Self = Self(15);

    pub fn number(self) -> u8 {
        self.0
    }
}

/// An invalid signal name or number.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid STOPSIGNAL {0:?}: expected a number or a name such as SIGQUIT")]
pub struct UnknownSignal(pub String);

impl FromStr for Signal {
    type Err = UnknownSignal;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let upper = text.trim().to_ascii_uppercase();
        let name = upper.strip_prefix("SIG").unwrap_or(&upper);
        let standard = || Some(NAMES.iter().position(|known| *known == name)? as u8 + 1);
        let number = name.parse().ok().or_else(standard).or_else(|| real_time(name));
        let valid = number.filter(|number| (1..=REAL_TIME.1).contains(number));
        valid.map(Self).ok_or_else(|| UnknownSignal(text.to_owned()))
    }
}

/// `RTMIN`, `RTMIN+3`, `RTMAX-1`.
fn real_time(name: &str) -> Option<u8> {
    let offset = |rest: &str, sign: char| match rest {
        "" => Some(0),
        rest => rest.strip_prefix(sign)?.parse::<u8>().ok(),
    };
    let number = match name.strip_prefix("RTMIN") {
        Some(rest) => REAL_TIME.0.checked_add(offset(rest, '+')?),
        None => REAL_TIME.1.checked_sub(offset(name.strip_prefix("RTMAX")?, '-')?),
    };
    number.filter(|number| (REAL_TIME.0..=REAL_TIME.1).contains(number))
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match NAMES.get(usize::from(self.0) - 1) {
            Some(name) => write!(f, "SIG{name}"),
            None => write!(f, "{}", self.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_names_and_numbers() {
        for (text, want) in [
            ("SIGTERM", Some(15)),
            ("quit", Some(3)),
            ("9", Some(9)),
            ("SIGRTMIN+3", Some(37)),
            ("RTMAX", Some(64)),
            ("RTMAX-31", None),
            ("0", None),
            ("65", None),
            ("SIGNAL", None),
            ("", None),
        ] {
            assert_eq!(text.parse::<Signal>().ok().map(Signal::number), want, "{text}");
        }
        assert_eq!("3".parse::<Signal>().unwrap().to_string(), "SIGQUIT");
        assert_eq!("37".parse::<Signal>().unwrap().to_string(), "37");
    }
}
