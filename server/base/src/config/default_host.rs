//! What a member advertises that listens on all addresses and was not told.
//!
//! `localhost` would lead other machines to themselves, so the address that the
//! machine uses towards the rest of the world takes its place. A machine without
//! such an address keeps `localhost`. Source: observed etcd 3.7.3.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use super::flags::Values;
use super::load::Notice;
use super::resolve::DEFAULT_NAME;
use super::table;

/// Finds the machine's address.
pub(super) type FindHost = fn() -> io::Result<IpAddr>;

/// The address of the default route. Nothing is sent: connecting a datagram socket
/// only looks up the route.
pub(super) fn find() -> io::Result<IpAddr> {
    towards(Ipv4Addr::UNSPECIFIED.into(), FAR_V4.into())
        .or_else(|error| towards(Ipv6Addr::UNSPECIFIED.into(), FAR_V6.into()).map_err(|_| error))
}

fn towards(any: IpAddr, other: IpAddr) -> io::Result<IpAddr> {
    let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
    socket.connect(SocketAddr::new(other, 53))?;
    Ok(socket.local_addr()?.ip())
}

/// Replaces the advertised URLs that are the default ones where the listener is on
/// `0.0.0.0`; the port is the listener's.
///
/// # Errors
/// The refusal of a URL made here; none is known.
pub(super) fn advertise(
    mut values: Values,
    find: FindHost,
    notices: &mut Vec<Notice>,
) -> Result<Values, String> {
    let mut replaced = Vec::new();
    for (listen, advertise) in URLS {
        let listeners = values.urls(listen);
        let everywhere = listeners.iter().find(|url| url.host() == "0.0.0.0");
        let flag = table::find(advertise).filter(|flag| values.text(advertise) == flag.default);
        if let (Some(listener), Some(flag)) = (everywhere, flag) {
            replaced.push((flag, listener.port()));
        }
    }
    if is_alone(&values) {
        replaced.retain(|(flag, _)| flag.name != PEER_URLS);
    }
    if replaced.is_empty() {
        return Ok(values);
    }
    match find() {
        Ok(host) => {
            let shown = host.to_string();
            notices.push(Notice::info(
                "detected default host for advertise",
                &[("host", &shown)],
            ));
            for (flag, port) in replaced {
                values.set(flag, &format!("http://{}", SocketAddr::new(host, port)))?;
            }
        }
        Err(error) => notices.push(Notice::info(
            "failed to detect default host",
            &[("error", &error.to_string())],
        )),
    }
    Ok(values)
}

/// Whether the initial cluster is the default one. It says `localhost`, which the
/// peer URL then has to be: etcd replaces it here too, and refuses to start.
fn is_alone(values: &Values) -> bool {
    values.text("name") == DEFAULT_NAME
        && !values.is_set("initial-cluster")
        && values.text("discovery-srv").is_empty()
        && values.text("discovery-endpoints").is_empty()
}

const PEER_URLS: &str = "initial-advertise-peer-urls";
/// Flags of listeners, and of what is advertised for them.
const URLS: [(&str, &str); 2] = [
    ("listen-peer-urls", PEER_URLS),
    ("listen-client-urls", "advertise-client-urls"),
];
/// Any public address will do; these are a.root-servers.net.
const FAR_V4: Ipv4Addr = Ipv4Addr::new(198, 41, 0, 4);
const FAR_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0x503, 0xba3e, 0, 0, 0, 2, 0x30);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServerConfig;
    use crate::config::load::load_on;

    fn found() -> io::Result<IpAddr> {
        Ok(Ipv4Addr::new(10, 0, 0, 1).into())
    }

    fn no_route() -> io::Result<IpAddr> {
        Err(io::ErrorKind::NetworkUnreachable.into())
    }

    fn loaded(arguments: &[&str], find: FindHost) -> (ServerConfig, Vec<String>) {
        let arguments: Vec<String> = arguments.iter().map(|&text| text.to_owned()).collect();
        let loaded = load_on(&arguments, &[], find).unwrap();
        let notices = loaded.notices.into_iter().map(|notice| notice.message);
        let about_host = notices.filter(|message| message.contains("default host"));
        (loaded.config, about_host.collect())
    }

    const EVERYWHERE: &str = "--listen-peer-urls=http://0.0.0.0:2380";
    const CLUSTER: &str = "--initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";

    #[test]
    fn who_listens_everywhere_advertises_the_address_of_the_machine() {
        let (config, notices) = loaded(&["--name=n1", EVERYWHERE, CLUSTER], found);
        assert_eq!(config.check_first_boot(), Ok(()));
        assert_eq!(notices, ["detected default host for advertise"]);
        let (config, _) = loaded(&["--name=n1", "--listen-peer-urls=http://0.0.0.0:7"], found);
        assert_eq!(config.initial_cluster_text(), "n1=http://10.0.0.1:7");
        let clients = [
            "--listen-client-urls=http://0.0.0.0:2379",
            "--advertise-client-urls=http://localhost:2379",
        ];
        let (config, _) = loaded(&clients, found);
        assert_eq!(
            config.advertise_client_urls[0].as_str(),
            "http://10.0.0.1:2379"
        );
    }

    #[test]
    fn without_a_route_nothing_changes() {
        let (config, notices) = loaded(&["--name=n1", EVERYWHERE, CLUSTER], no_route);
        assert_eq!(
            config.advertise_peer_urls[0].as_str(),
            "http://localhost:2380"
        );
        assert_eq!(notices, ["failed to detect default host"]);
    }

    #[test]
    fn nobody_is_asked_where_it_does_not_matter() {
        let given = "--initial-advertise-peer-urls=http://10.0.0.9:2380";
        for arguments in [&[EVERYWHERE][..], &[], &["--name=n1", EVERYWHERE, given]] {
            let (_, notices) = loaded(arguments, no_route);
            assert!(notices.is_empty(), "{arguments:?}");
        }
        let (alone, _) = loaded(&[EVERYWHERE], found);
        assert_eq!(alone.check_first_boot(), Ok(()));
    }
}
