//! The options that select a node, shared by all client commands, and the discovery of the node's ports.

use super::output::print_warning;
use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use std::{env, net::SocketAddr, str::FromStr, sync::OnceLock, time::Duration};
use tollgate_api_http_admin::health::{Health, NodeDiscovery};
use tollgate_client::{
    Connection, Credentials, ServerAddress,
    address::{HTTP_PORT, VOLT_PORT},
    http::{self, HttpClient},
};

pub const URL_VARIABLE: &str = "TOLLGATE_URL";
const HEALTH_PATH: &str = "/api/v1/health";
/// Time after which an unresponsive node in a list is skipped.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The `--url` option.
#[derive(Args, Clone, Default)]
pub struct NodeUrl {
    // Clap does not read the variable, because it would validate it even if `--volt-address` overrides it,
    // and would echo a password in an invalid URL.
    /// URL of the node's HTTP port, or a comma-separated list for a cluster [default: `$TOLLGATE_URL`, or
    /// `http://127.0.0.1:8080`]
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[arg(skip)]
    selected: OnceLock<ServerAddress>,
}

impl NodeUrl {
    /// Returns the option with a comma-separated list of URLs.
    pub fn new(urls: String) -> NodeUrl {
        NodeUrl { url: Some(urls), selected: OnceLock::new() }
    }

    /// Returns the nodes that the option or the environment names. The list is empty if neither is set.
    pub fn named(&self) -> Result<Vec<ServerAddress>> {
        let (source, list) = match (&self.url, env::var_os(URL_VARIABLE)) {
            (Some(list), _) => ("--url", list.clone()),
            (None, Some(list)) if !list.is_empty() => (URL_VARIABLE, list.to_string_lossy().into_owned()),
            (None, _) => return Ok(Vec::new()),
        };

        let parse =
            |url: &str| ServerAddress::from_url(url.trim()).map_err(|reason| anyhow!("{source} {reason}"));
        list.split(',').map(parse).collect()
    }

    /// Returns the HTTP address of the node. All requests of a command go to the same node.
    pub fn address(&self) -> Result<&ServerAddress> {
        get_or_try(&self.selected, || self.select())
    }

    /// Returns the first node that is ready, or else the first that responds.
    fn select(&self) -> Result<ServerAddress> {
        let nodes = self.named()?;
        if nodes.len() <= 1 {
            return Ok(nodes.into_iter().next().unwrap_or_else(|| loopback(HTTP_PORT)));
        }

        let credentials = Credentials::from_env()?;
        let mut unready = None;
        for node in nodes {
            let client = HttpClient::with_timeout(&node, &credentials, PROBE_TIMEOUT);
            match client.and_then(|client| client.request("GET", HEALTH_PATH, b"")) {
                Ok(response) if response.status == 200 => return Ok(node),
                Ok(response) => {
                    print_warning(&format!("{node} is not ready ({})", response.error_message()));
                    if unready.is_none() && response.status == 503 {
                        unready = Some(node);
                    }
                }
                Err(error) => print_warning(&format!("skipping a node: {error}")),
            }
        }

        unready.context("none of the listed nodes is available")
    }
}

fn loopback(port: u16) -> ServerAddress {
    SocketAddr::from(([127, 0, 0, 1], port)).into()
}

fn get_or_try<T>(cell: &OnceLock<T>, create: impl FnOnce() -> Result<T>) -> Result<&T> {
    if let Some(value) = cell.get() {
        return Ok(value);
    }
    let value = create()?;
    Ok(cell.get_or_init(|| value))
}

/// An explicit address that replaces port discovery.
#[derive(Clone)]
enum PortAddress {
    /// A port on the URL's host.
    Port(u16),
    Full(ServerAddress),
}

impl FromStr for PortAddress {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<PortAddress> {
        Ok(if text.bytes().all(|byte| byte.is_ascii_digit()) {
            PortAddress::Port(text.parse().context("expected a port number up to 65535")?)
        } else {
            PortAddress::Full(text.parse()?)
        })
    }
}

/// The options of a command that uses the VoltDB port.
#[derive(Args, Clone, Default)]
pub struct VoltPort {
    #[command(flatten)]
    pub url: NodeUrl,
    /// Address of the node's VoltDB port, if it is forwarded [default: discovered through the URL]
    #[arg(long, value_name = "[HOST:]PORT")]
    volt_address: Option<PortAddress>,
    #[arg(skip)]
    verified: OnceLock<ServerAddress>,
}

/// Fetches a node's health, which requires no login.
fn health(node: &ServerAddress) -> Result<Health> {
    let response = http::get(node, HEALTH_PATH)?;
    let health = serde_json::from_slice(&response.body).ok();
    health.with_context(|| format!("{node} did not return a health report: {}", response.error_message()))
}

/// Returns the HTTP port of the node behind a VoltDB connection.
fn http_port(connection: &mut Connection) -> Result<u16> {
    let response = connection.call("@SystemInformation", &["OVERVIEW".into()])?;
    ensure!(response.is_success(), "@SystemInformation OVERVIEW: {}", response.status_text);

    let table = response.into_first_table();
    let host_id = i64::from(connection.node().host_id);
    let mut rows = table.rows.iter().filter(|row| table.integer(row, "HOST_ID") == Some(host_id));
    let row = rows.find(|row| table.text(row, "KEY") == Some("HTTPPORT"));
    row.and_then(|row| table.text(row, "VALUE")?.parse().ok()).context("the node reports no HTTP port")
}

fn discover(node: &ServerAddress) -> Result<NodeDiscovery> {
    health(node)?.node.with_context(|| format!("{node} is recovering its data; retry later"))
}

impl VoltPort {
    /// Returns the options that name a VoltDB port directly.
    pub fn at(address: ServerAddress) -> VoltPort {
        VoltPort { volt_address: Some(PortAddress::Full(address)), ..VoltPort::default() }
    }

    /// Returns whether either option was given.
    pub fn has_options(&self) -> bool {
        self.url.url.is_some() || self.volt_address.is_some()
    }

    /// Returns the address if it alone names the node. It then overrides `TOLLGATE_URL`.
    pub fn direct(&self) -> Option<&ServerAddress> {
        match (&self.volt_address, &self.url.url) {
            (Some(PortAddress::Full(address)), None) => Some(address),
            _ => None,
        }
    }

    /// Returns the address given for the VoltDB port of the node at `http`.
    fn explicit(&self, http: &ServerAddress) -> Option<ServerAddress> {
        self.volt_address.as_ref().map(|address| match address {
            PortAddress::Port(port) => http.with_port(*port),
            PortAddress::Full(address) => address.with_tls_of(http),
        })
    }

    /// Returns the node's HTTP address and health. Uses the VoltDB port only if the options name it, to find
    /// the HTTP port and to verify that both belong to the same node.
    pub fn locate(&self) -> Result<(ServerAddress, Health)> {
        let http = match self.direct() {
            Some(volt) => volt.with_port(http_port(&mut Connection::open(volt)?)?),
            None => self.url.address()?.clone(),
        };
        let health = health(&http)?;

        if let Some(volt) = self.explicit(&http)
            && let Some(node) = &health.node
        {
            let connection = Connection::open(&volt)?;
            let reached = connection.node();
            let is_same_node = reached.instance == Some(node.instance) && reached.host_id == node.host_id;
            ensure!(is_same_node, DifferentNodes { http, volt });
        }
        Ok((http, health))
    }

    /// Connects and logs in. Each call selects a node again, so that a shell can reconnect after a failure.
    ///
    /// # Errors
    ///
    /// Fails if the port belongs to another database than the URL, which can happen with port forwarding.
    pub fn connect(&self) -> Result<Connection> {
        if let Some(address) = self.direct() {
            return Ok(Connection::open(address)?);
        }

        let http = self.url.select()?;
        let explicit = self.explicit(&http);
        let is_named = !self.url.named()?.is_empty();
        let node = match discover(&http) {
            Ok(node) if is_named || explicit.is_none() => node,
            Err(error) if is_named => return Err(error),
            // No URL was given, and the default HTTP port may belong to another program.
            _ => return Ok(Connection::open(&explicit.unwrap_or_else(|| loopback(VOLT_PORT)))?),
        };

        let volt = explicit.unwrap_or_else(|| http.with_port(node.volt_port));
        let connection = Connection::open(&volt).map_err(|error| match error {
            tollgate_client::ClientError::ConnectionRefused { .. } => anyhow!(
                "cannot connect to {volt}, the VoltDB port of {http}; check listen.volt, or name a forwarded \
                 port with --volt-address"
            ),
            other => other.into(),
        })?;

        let reached = connection.node();
        ensure!(reached.instance == Some(node.instance), DifferentNodes { http, volt });

        // This is normal behind a load balancer, and every member forwards calls to the leader.
        if reached.host_id != node.host_id {
            print_warning(&format!("{http} and {volt} reached different members of the same cluster"));
        }

        Ok(connection)
    }

    /// Returns the address of the VoltDB port, for commands that open several connections.
    pub fn address(&self) -> Result<&ServerAddress> {
        match self.direct() {
            Some(address) => Ok(address),
            None => get_or_try(&self.verified, || Ok(self.connect()?.server().clone())),
        }
    }

    /// Discovers the address of the Kafka port.
    pub fn kafka_address(&self) -> Result<ServerAddress> {
        ensure!(
            self.volt_address.is_none(),
            "with --volt-address, pass the Kafka address too: --kafka HOST:PORT"
        );

        let http = self.url.address()?;
        Ok(http.with_port(discover(http)?.kafka_port))
    }
}

/// The error for HTTP and VoltDB ports that belong to different nodes.
#[derive(Debug, thiserror::Error)]
#[error("{http} and {volt} are different nodes; pass the ports of one node with --url and --volt-address")]
struct DifferentNodes {
    http: ServerAddress,
    volt: ServerAddress,
}
