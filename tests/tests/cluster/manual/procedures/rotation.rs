//! "Rotate secrets and certificates" in docs/operations/security.md. All nodes share the secret, the users and
//! the CA in /etc/headwater.

use super::section::Section;
use super::site::Site;

/// Runs a command of the page where the files are. It may name a user, so it gets no admin credentials.
async fn run(site: &mut Site, command: &str) {
    let setup = "cd /etc/headwater && unset -f headwater && export HEADWATER_TLS_CA=ca.pem";
    site.run(&format!("({setup} && set -e\n{command}\n)")).await;
}

fn login(user: &str, secret: &str) -> String {
    format!("headwater --user {user} --secret-file /etc/headwater/{secret} shards")
}

async fn rotate_a_user(site: &mut Site) {
    let commands = Section::new("security.md", "Rotate secrets and certificates").commands();
    let [replace, add, wait, check, remove] = &commands[..] else { panic!("{commands:?}") };
    run(site, "cp ann.secret ann.old").await;
    run(site, replace).await;
    run(site, wait).await;
    site.restart_writer().await;
    site.append().await;
    site.assert_fails(&login("ann", "ann.old"), "authentication").await;

    run(site, add).await;
    run(site, wait).await;
    site.user = "ann-2";
    site.restart_writer().await;
    run(site, &format!("{check} --deadline 50s")).await;
    run(site, remove).await;
    run(site, wait).await;
    site.assert_fails(&login("ann", "ann.secret"), "authentication").await;
    site.assert_recovered().await;
}

/// After each step, a switchover makes the nodes connect to each other again.
async fn rotate_the_cluster_secret(site: &mut Site) {
    for command in Section::new("security.md", "The cluster secret").commands() {
        run(site, &command).await;
        if command.contains("sleep") {
            site.run("headwater switchover").await;
            site.until_healthy().await;
        }
    }
    site.assert_fails("headwater --secret-file /etc/headwater/secret.old shards", "authentication").await;
    site.assert_recovered().await;
}

/// The command that created `file`.
fn creation(file: &str) -> String {
    let commands = Section::new("security.md", "Enable authentication and TLS").commands();
    let command = commands.into_iter().find(|command| command.ends_with(&format!("-out {file}"))).unwrap();
    let all_hosts = Vec::from_iter((1..=9).map(|host| format!("IP:10.0.0.{host}")));
    command.replace("DNS:localhost", &all_hosts.join(","))
}

/// Gives every host the certificate and the key in /etc/headwater.
const DISTRIBUTE: &str = "for host in ~/cluster/10.*; do cp node.pem node.key $host; done";

/// Signs node.pem again as if it were years old and had 10 days left. Only `openssl ca` can set a start date.
const BACKDATE: &str = r"work=$(mktemp -d); touch $work/index
printf '%s\n' '[old]' database=$work/index rand_serial=yes serial=$work/serial policy=any copy_extensions=copy \
  '[any]' commonName=supplied >$work/config
openssl x509 -x509toreq -in node.pem -key node.key -copy_extensions copy -out $work/request
openssl ca -batch -notext -config $work/config -name old -cert ca.pem -keyfile ca.key -md sha256 \
  -startdate 20200101000000Z -days 10 -in $work/request -outdir $work -out node.pem
rm -r $work";

async fn renew_the_certificate(site: &mut Site) {
    run(site, "cp ~/cluster/ca.key .").await;
    run(site, &creation("node.pem")).await;
    run(site, BACKDATE).await;
    run(site, DISTRIBUTE).await;
    site.until_problem(Section::new("security.md", "Certificate expiry").code("certificate-expiring")).await;
    site.run(Section::new("deploy.md", "Renew the certificates").code("headwater init --renew")).await;
    site.assert_recovered().await;
}

async fn change_the_ca(site: &mut Site) {
    let renamed = |file| creation(file).replace("ca.pem", "new-ca.pem").replace("=headwater-ca", "=new-ca");
    run(site, &renamed("ca.pem")).await;
    run(site, "cat new-ca.pem >>ca.pem").await;
    site.restart_writer().await;
    site.restart_each().await;
    run(site, &renamed("node.pem")).await;
    run(site, DISTRIBUTE).await;
    // Only the new certificate is valid from here on.
    run(site, "sleep 1; cp new-ca.pem next.pem; mv next.pem ca.pem").await;
    site.assert_recovered().await;
}

#[tokio::test]
async fn secrets_and_certificates() {
    let Some(mut site) = Site::open(&[]).await else { return };
    site.append().await;
    rotate_a_user(&mut site).await;
    rotate_the_cluster_secret(&mut site).await;
    renew_the_certificate(&mut site).await;
    change_the_ca(&mut site).await;
}
