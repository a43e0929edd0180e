//! The ports that an image declares with EXPOSE.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ExposedPort {
    /// The port number, never 0.
    pub number: u16,
    pub protocol: Protocol,
}

/// Parses `80`, `80/tcp` or `8000-8010/udp`.
pub(crate) fn parse(text: &str) -> Option<impl Iterator<Item = ExposedPort>> {
    let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let protocol = match protocol.to_ascii_lowercase().as_str() {
        "tcp" => Protocol::Tcp,
        "udp" => Protocol::Udp,
        "sctp" => Protocol::Sctp,
        _ => return None,
    };
    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let (first, last): (u16, u16) = (first.parse().ok()?, last.parse().ok()?);
    let is_range = first > 0 && first <= last;
    is_range.then(|| (first..=last).map(move |number| ExposedPort { number, protocol }))
}

/// Guesses the HTTP port among the TCP ports: `stated` if it is exposed, else a common one, else the lowest.
pub(crate) fn web(ports: &[ExposedPort], stated: Option<u16>) -> Option<u16> {
    let tcp = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let mut numbers: Vec<_> = tcp.map(|port| port.number).collect();
    numbers.sort_unstable();
    let usual = stated.into_iter().chain([80, 8080, 3000, 5000, 8000]);
    let mut usual = usual.filter(|number| numbers.contains(number));
    usual.next().or_else(|| numbers.first().copied())
}
