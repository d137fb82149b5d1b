//! Users, sessions and the audit log are shared by all nodes of a cluster.

use super::*;
use crate::support::{
    certificates::Authority,
    cluster::{Cluster, transfer},
    line,
};

#[test]
fn all_nodes_accept_same_users_across_failover() {
    let mut cluster = Cluster::start(&secured());
    let leader = cluster.leader();
    let near = (leader + 1) % 3;
    let far = (leader + 2) % 3;
    add_user_with(&cluster.nodes[near], "gate", &["SQLREAD", "MONITOR"]);
    let cookie = begin_session(&cluster.nodes[near], "gate");
    let follower = &cluster.nodes[far];
    assert_eq!(
        Exchange::send(follower, 1, "GET /api/v1/session", &[&cookie], "").reply.json()["user"],
        "gate"
    );

    // The leader checks the session against the client's address, not the follower's.
    assert_eq!([1, 2].map(|host| status_with(follower, host, &[&cookie])), [200, 401]);

    let mut connection = volt(follower, "gate");
    assert!(ad_hoc::response(&mut connection, "SELECT * FROM stations").is_success());
    assert!(
        ad_hoc::response(&mut connection, "DELETE FROM stations").status_text.contains("user gate may not")
    );
    assert_eq!(fetch(&mut kafka(follower, "gate"), "FRAUD").error, ErrorCode::TopicAuthorizationFailed);
    assert!(Connection::open_as(&follower.volt.into(), &user("eve")).is_err());
    assert_eq!(Exchange::send(follower, 1, "POST /api/v1/admin/backup", &[], "{}").reply.status, 401);

    let at_follower = format!("login_refused||volt 127.0.0.1 at {far}|unknown user");
    assert_recorded(follower, &at_follower);

    cluster.fail_over();
    cluster.leader();
    assert!(cluster.nodes.iter().all(|node| status_with(node, 1, &[&cookie]) == 200));
    assert!(ad_hoc::response(&mut connection, "SELECT * FROM stations").is_success());
    assert!(
        ad_hoc::response(&mut connection, "DELETE FROM stations").status_text.contains("user gate may not")
    );
    assert_recorded(&cluster.nodes[leader], &at_follower);
    printed(&command(&cluster.nodes[leader], &["audit", "verify"], ""), true);
}

#[test]
fn client_certificate_identity_is_forwarded_over_cluster_tls() {
    let clients = Authority::new();
    let nodes = Authority::new();
    let (certificate, key) = nodes.issue("node");
    let dynamic_sections = format!(
        "[cluster.tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {:?}\n{}client_ca = {:?}\nclient_certificates = 'optional'\n",
        nodes.file(),
        clients.section(),
        clients.file()
    );

    let credentials = Credentials { ca_file: Some(clients.file()), ..user("admin") };
    let mut cluster = Cluster::start(&Settings { dynamic_sections, credentials, ..secured() });
    let follower = (cluster.leader() + 1) % 3;
    let follower = &cluster.nodes[follower];
    line::load(follower);
    administer(
        follower,
        "POST",
        "/api/v1/users/gate-7",
        &json!({ "roles": ["application"], "create": true }),
    );

    let gate = Credentials {
        ca_file: Some(clients.file()),
        certificate: Some(clients.issue("gate-7")),
        ..Credentials::default()
    };

    let select =
        follower.request(&gate, "POST", "/api/v1/procedures/STATIONS.select", r#"{"parameters": [4]}"#);
    assert_eq!(select.unwrap().status, 200);
    assert_eq!(follower.request(&gate, "GET", "/api/v1/users", "").unwrap().status, 403);

    let mut connection = wait::until(|| Connection::open_as(&follower.volt.into(), &gate).ok()).unwrap();
    line::new_card(&mut connection, 1, 0);
    assert!(
        ad_hoc::response(&mut connection, "DROP TABLE trips").status_text.contains("user gate-7 may not")
    );
}

#[test]
fn users_and_topics_change_once_running_nodes_agree() {
    let dynamic_sections = format!(
        "[[users]]\nname = 'former'\npassword = '{PASSWORD}'\nroles = ['admin']\n\
         [[kafka.topics]]\nname = 'former'\n"
    );
    let mut cluster = Cluster::start(&Settings { dynamic_sections, ..secured() });

    let restart_with = |node: &mut Server, from, to| {
        assert!(node.stop().success());
        node.change_config(from, to);
        node.restart();
    };
    let lead = |cluster: &mut Cluster, leader: usize| {
        cluster.leader();
        let node = &cluster.nodes[leader];
        transfer(node, &leader.to_string());

        let status = |name| node.request(&user(name), "GET", "/api/v1/users", "").unwrap().status;
        let has_topic = |name| fetch(&mut kafka(node, "admin"), name).error == ErrorCode::None;
        (["former", "latter"].map(has_topic), ["former", "latter"].map(status))
    };

    restart_with(&mut cluster.nodes[1], "'former'", "'latter'");
    // Editing one node's configuration file does not change the cluster's users or topics. However, that node
    // rejects the user `former`, whose password is no longer in its file.
    assert_eq!(lead(&mut cluster, 1), ([true, false], [401, 401]));
    assert_eq!(lead(&mut cluster, 2), ([true, false], [200, 401]));

    let count_updates = |node: &Server| node.log().matches("updated the cluster configuration").count();
    let changes = |cluster: &Cluster| cluster.nodes.iter().map(count_updates).sum::<usize>();
    let before = changes(&cluster);
    lead(&mut cluster, 1);
    restart_with(&mut cluster.nodes[0], "'former'", "'latter'");
    cluster.leader();
    cluster.nodes[2].kill();

    let request = || cluster.nodes[0].request(&user("latter"), "GET", "/api/v1/users", "").unwrap();
    let is_stored = || changes(&cluster) > before;
    wait::until_true(|| is_stored() && request().status == 200)
        .expect("the running nodes agree on the configuration");
    cluster.nodes[2].restart();
    assert_eq!(lead(&mut cluster, 1), ([false, true], [401, 200]));

    for node in &mut cluster.nodes {
        node.kill();
    }
    for node in &mut cluster.nodes {
        node.spawn();
    }
    assert_eq!(
        lead(&mut cluster, 2),
        ([false, true], [401, 401]),
        "the outdated file does not revert the change"
    );
}

#[test]
fn follower_connection_does_not_inherit_recreated_user() {
    let mut cluster = Cluster::start(&secured());
    let leader = cluster.leader();
    let follower = &cluster.nodes[(leader + 1) % 3];
    let leader = &cluster.nodes[leader];
    add_user(leader, "sam", &["monitor"]);

    let mut idle = wait::until(|| Connection::open_as(&follower.volt.into(), &user("sam")).ok()).unwrap();
    administer(leader, "DELETE", "/api/v1/users/sam", &json!({}));
    add_user(leader, "sam", &["admin"]);
    assert!(!ad_hoc::response(&mut idle, "CREATE TABLE t (n INTEGER)").is_success());
    assert!(ad_hoc::response(&mut volt(leader, "sam"), "CREATE TABLE t (n INTEGER)").is_success());
}

#[test]
fn known_address_lockout_exemption_survives_failover() {
    let dynamic_sections = "[security]\nlogin_attempts = 1\n".to_string();
    let mut cluster = Cluster::start(&Settings { dynamic_sections, ..secured() });
    let leader = cluster.leader();
    let follower = &cluster.nodes[(leader + 1) % 3];
    add_user(follower, "switch", &["monitor"]);

    // Use an `admin` session to wait until the follower knows the new user. Polling with the new user's
    // credentials could cause a failed login.
    let cookie = begin_session(follower, "admin");
    Exchange::send(follower, 1, "GET /api/v1/session", &[&cookie], "");
    volt(follower, "switch");
    assert_recorded(follower, "login|switch|volt");

    cluster.fail_over();
    cluster.leader();
    let node = &cluster.nodes[leader];
    transfer(node, &leader.to_string());

    let log_in = |host, password: &str| {
        let body = json!({ "user": "switch", "password": password }).to_string();
        Exchange::send(node, host, "POST /api/v1/session", &[], &body).reply.status
    };
    assert_eq!([log_in(9, "a guess"), log_in(8, PASSWORD), log_in(1, PASSWORD)], [401, 429, 200]);
}
