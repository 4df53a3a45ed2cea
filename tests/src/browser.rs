//! A headless browser for testing the status page: `chromium` from `PATH`, driven over the DevTools protocol.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::process::{Pid, Signal, geteuid, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::PATIENCE;

const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--hide-scrollbars",
    "--no-first-run",
    "--no-startup-window",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
    // Rendering the hidden address bar and the page's transitions only costs CPU time.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup",
    "--force-prefers-reduced-motion",
    "--no-proxy-server",
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A browser with one page open. It reaches only 127.0.0.1, also as any name in `.test`. It exits when dropped.
pub struct Browser {
    process: Child,
    requests: ChildStdin,
    /// The mutex only keeps `Browser` `Sync`, as it was released.
    answers: Mutex<Receiver<Vec<u8>>>,
    last_id: u64,
    page: Value,
    /// Script errors and content security policy violations.
    complaints: Vec<String>,
    profile: TempDir,
}

impl Browser {
    /// Starts the browser and opens `url`.
    pub fn open(url: &str) -> Browser {
        let profile = tempfile::tempdir().expect("a temporary directory can be made");
        // Chromium reads DevTools requests from file descriptor 3, and writes responses to 4.
        let mut process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#])
            // As root, Chromium would raise its priority above that of other tests' nodes.
            .args(
                ["setpriv", "--bounding-set=-sys_nice", "--inh-caps=-sys_nice"]
                    .iter()
                    .filter(|_| geteuid().is_root()),
            )
            .arg("chromium")
            .args(FLAGS)
            // Chromium's sandbox refuses to run as root.
            .args(geteuid().is_root().then_some("--no-sandbox"))
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(profile.path().join("stderr")).expect("a file can be created"))
            .env("TMPDIR", profile.path())
            .process_group(0)
            .spawn()
            .expect("a shell can be started");
        let requests = process.stdin.take().expect("it is piped");
        let messages = BufReader::new(process.stdout.take().expect("it is piped")).split(0);
        let (sender, answers) = sync_channel(0);
        thread::spawn(move || messages.map_while(Result::ok).try_for_each(|message| sender.send(message)));
        let (answers, page, complaints) = (Mutex::new(answers), Value::Null, Vec::new());
        let mut browser = Browser { process, requests, answers, last_id: 0, page, complaints, profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        browser.page = attached["sessionId"].clone();
        for domain in ["Runtime.enable", "Log.enable", "Page.enable"] {
            browser.call(domain, json!({}));
        }
        browser.navigate(url);
        browser
    }

    /// Opens `url`, and waits until it has loaded.
    pub fn navigate(&mut self, url: &str) {
        let result = self.call("Page.navigate", json!({ "url": url }));
        assert!(result.get("errorText").is_none(), "{url}: {result}");
        self.eval("document.readyState === 'complete' || new Promise(done => addEventListener('load', () => done()))");
    }

    /// Sets the viewport size and the color scheme.
    pub fn show(&mut self, width: u32, height: u32, dark: bool) {
        let size = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let scheme = if dark { "dark" } else { "light" };
        let features = json!([
            { "name": "prefers-color-scheme", "value": scheme },
            { "name": "prefers-reduced-motion", "value": "reduce" },
        ]);
        self.call("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// Evaluates a JavaScript expression in the page.
    pub fn eval(&mut self, expression: &str) -> Value {
        let asked = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut answer = self.call("Runtime.evaluate", asked);
        assert!(answer.get("exceptionDetails").is_none(), "{expression}: {answer}");
        answer["result"]["value"].take()
    }

    /// Waits until that expression is true in the page.
    pub async fn until(&mut self, condition: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.eval(condition) != true {
            assert!(
                Instant::now() < deadline,
                "timed out waiting until {condition}; the page shows:\n{}",
                self.eval("document.body.innerText").as_str().unwrap_or_default()
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Saves a screenshot of the whole page.
    pub fn picture(&mut self, file: &Path) {
        let height = self.eval("Math.ceil(document.documentElement.getBoundingClientRect().height)");
        let width = self.eval("innerWidth");
        let clip = json!({ "x": 0, "y": 0, "width": width, "height": height, "scale": 1 });
        let asked = json!({ "format": "png", "captureBeyondViewport": true, "clip": clip });
        let picture = self.call("Page.captureScreenshot", asked);
        let data = STANDARD.decode(picture["data"].as_str().expect("a picture")).expect("it is in base64");
        fs::write(file, data).expect("a file can be written");
    }

    /// The script errors and content security policy violations so far.
    pub fn complaints(&self) -> &[String] {
        &self.complaints
    }

    fn fail(&self, method: &str, error: &dyn std::error::Error) -> ! {
        let log = fs::read_to_string(self.profile.path().join("stderr")).unwrap_or_default();
        panic!(
            "no response to {method} from chromium, which `scripts/install-deps --browser` installs: {error}\n{log}"
        )
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if !self.page.is_null() {
            request["sessionId"] = self.page.clone();
        }
        let sent = self.requests.write_all(format!("{request}\0").as_bytes());
        sent.unwrap_or_else(|error| self.fail(method, &error));
        let began = Instant::now();
        loop {
            let answers = self.answers.get_mut().expect("it is never locked");
            let received = answers.recv_timeout(PATIENCE.saturating_sub(began.elapsed()));
            let bytes = received.unwrap_or_else(|error| self.fail(method, &error));
            let mut answer: Value = serde_json::from_slice(&bytes).expect("chromium speaks JSON");
            match answer["method"].as_str() {
                Some("Runtime.exceptionThrown" | "Log.entryAdded") => {
                    self.complaints.push(answer["params"].to_string());
                }
                Some(_) => {}
                None if answer["id"] == self.last_id => {
                    assert!(answer.get("error").is_none(), "{method}: {answer}");
                    return answer["result"].take();
                }
                None => {}
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Its child processes would keep writing to the profile.
        let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
        let _ = self.process.wait();
    }
}
