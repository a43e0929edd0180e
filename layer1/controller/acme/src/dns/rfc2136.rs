//! Dynamic updates (RFC 2136) that are signed with a TSIG key (RFC 8945), as BIND, Knot and PowerDNS accept them.

use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::{TsigAlgorithm, TsigError};
use hickory_proto::rr::{Name, RData, Record, RecordSet, TSigner};

use super::lookup::{parse, send};
use super::{DnsNetwork, RecordName, Result, TTL, failed};

/// How many seconds the clocks may differ, as RFC 8945 recommends.
const FUDGE: u16 = 300;
const MAX_ADDRESS: usize = 260;

pub(super) struct Rfc2136 {
    /// `HOST:PORT`.
    pub(super) address: String,
    signer: TSigner,
}

impl Rfc2136 {
    pub(super) fn new(server: &str, key: &str) -> Result<Self> {
        Ok(Self { address: with_port(server)?, signer: signer(key)? })
    }

    pub(super) async fn add(
        &self,
        network: &DnsNetwork,
        at: &RecordName,
        value: &str,
    ) -> Result<()> {
        let (records, zone) = records(at, value)?;
        self.update(network, at, update_message::append(records, zone, false, false)).await
    }

    pub(super) async fn remove(
        &self,
        network: &DnsNetwork,
        at: &RecordName,
        value: &str,
    ) -> Result<()> {
        let (records, zone) = records(at, value)?;
        self.update(network, at, update_message::delete_by_rdata(records, zone, false)).await
    }

    async fn update(
        &self,
        network: &DnsNetwork,
        at: &RecordName,
        mut request: Message,
    ) -> Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let verifier = request.finalize(&self.signer, now);
        let verifier =
            verifier.map_err(|error| failed(format!("cannot sign the update: {error}")))?;
        let (response, bytes) = send(network, &self.address, &request).await?;
        let RecordName { name, zone } = at;
        let code = response.metadata.response_code;
        let is_signed = verifier.is_some_and(|mut it| it.verify(&bytes).is_ok());
        // A server cannot sign its refusal of a key, so only a success is verified.
        let problem = match response.signature().and_then(|signature| signature.data.error) {
            Some(TsigError::BadKey) => {
                "does not know the TSIG key (BADKEY): check the key's name and algorithm".to_owned()
            }
            Some(TsigError::BadTime) => {
                "rejected the signature's time (BADTIME): check its clock and the hosts' clocks"
                    .to_owned()
            }
            Some(_) => "rejected the TSIG signature (BADSIG): check the key's secret".to_owned(),
            None if code == ResponseCode::Refused => format!(
                "refused the update (REFUSED): allow the key to change the TXT records of {name} in the zone {zone}"
            ),
            None if code == ResponseCode::NotAuth => format!(
                "is not authoritative for the zone {zone} (NOTAUTH): use the zone's primary server"
            ),
            None if code != ResponseCode::NoError => {
                format!("did not update the zone {zone} ({code}): see the server's log")
            }
            None if is_signed => return Ok(()),
            None => "did not sign its response with the TSIG key: check the address, and that the server has the key"
                .to_owned(),
        };
        Err(failed(format!("the DNS server {} {problem}", self.address)))
    }
}

/// The record and its zone.
fn records(at: &RecordName, value: &str) -> Result<(RecordSet, Name)> {
    let (name, zone) = (parse(&at.name)?, parse(&at.zone)?);
    if !zone.zone_of(&name) {
        return Err(failed(format!("{} is not in the zone {}", at.name, at.zone)));
    }
    let data = RData::TXT(TXT::new(vec![value.to_owned()]));
    Ok((Record::from_rdata(name, TTL, data).into(), zone))
}

fn with_port(server: &str) -> Result<String> {
    let is_plain = server.bytes().all(|it| it.is_ascii_alphanumeric() || b".-:[]".contains(&it));
    if !is_plain || !(1..=MAX_ADDRESS).contains(&server.len()) {
        return Err(failed("invalid DNS server: expected HOST[:PORT], such as ns1.example.com"));
    }
    Ok(match server.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, 53).to_string(),
        Err(_) if server.contains(':') => server.to_owned(),
        Err(_) => format!("{server}:53"),
    })
}

/// Its errors repeat nothing of the text, since any part may be the secret.
fn signer(text: &str) -> Result<TSigner> {
    let invalid = |why: &str| failed(format!("invalid TSIG key: {why}"));
    let lines = text.lines().map(str::trim);
    let words: Vec<&str> = lines
        .filter(|line| !line.starts_with('#') && !line.starts_with("//"))
        .flat_map(|line| line.split([' ', '\t', '"', '{', '}', ';', ':']))
        .filter(|word| !word.is_empty())
        .collect();
    let (["key", name, "algorithm", algorithm, "secret", secret]
    | ["key", name, "secret", secret, "algorithm", algorithm]
    | [algorithm, name, secret]) = words[..]
    else {
        return Err(invalid("expected one key as tsig-keygen prints it, or ALGORITHM:NAME:SECRET"));
    };
    let algorithm = match algorithm.to_ascii_lowercase().as_str() {
        "hmac-sha256" => TsigAlgorithm::HmacSha256,
        "hmac-sha384" => TsigAlgorithm::HmacSha384,
        "hmac-sha512" => TsigAlgorithm::HmacSha512,
        _ => return Err(invalid("its algorithm must be hmac-sha256, hmac-sha384 or hmac-sha512")),
    };
    let name = parse(name).map_err(|_| invalid("its name is not a DNS name"))?;
    let secret = STANDARD.decode(secret).map_err(|_| invalid("its secret is not base64"))?;
    TSigner::new(secret, algorithm, name, FUDGE).map_err(|error| invalid(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_in_both_forms() {
        let bind = "# new\r\nkey \"flynn\" {\r\n\talgorithm hmac-sha512;\r\n\tsecret \"c2VjcmV0\";\r\n};\r\n";
        for text in [bind, "HMAC-SHA512:flynn.:c2VjcmV0\n"] {
            let key = signer(text).unwrap();
            assert_eq!((key.key(), key.algorithm()), (&b"secret"[..], &TsigAlgorithm::HmacSha512));
            assert_eq!(key.signer_name().to_ascii(), "flynn.");
        }
        for (text, why) in [
            ("c2VjcmV0", "expected one key"),
            (bind.repeat(2).as_str(), "expected one key"),
            ("hmac-md5:flynn:c2VjcmV0", "hmac-sha256"),
            ("hmac-sha256:c2VjcmV0=:flynn", "not a DNS name"),
            ("hmac-sha256:flynn:c2VjcmV0!", "not base64"),
        ] {
            let error = signer(text).err().unwrap().text;
            assert!(error.contains(why) && !error.contains("c2VjcmV0"), "{error}");
        }
    }

    #[test]
    fn the_port_is_optional() {
        for (server, address) in [
            ("ns.example", "ns.example:53"),
            ("ns.example:5353", "ns.example:5353"),
            ("2001:db8::1", "[2001:db8::1]:53"),
            ("[2001:db8::1]:54", "[2001:db8::1]:54"),
        ] {
            assert_eq!(with_port(server).unwrap(), address);
        }
        assert!(with_port("").is_err() && with_port("dns://ns.example").is_err());
    }
}
