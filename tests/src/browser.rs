//! A headless browser for testing the status page: Debian's `chromium`, driven over the DevTools protocol.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::eventually;

/// A browser with one page open. It exits when dropped.
pub struct Browser {
    process: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
    last_id: u64,
    page: Value,
    /// What the page's scripts ran into, and what its policy forbade.
    complaints: Vec<String>,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser and opens `url`.
    pub fn open(url: &str) -> Browser {
        let profile = tempfile::tempdir().expect("a temporary directory can be made");
        // It takes requests on 3 and answers on 4.
        let mut process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#, "chromium"])
            .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars"])
            .args(["--remote-debugging-pipe", "--no-first-run", "--disable-background-networking"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell can be started");
        let requests = process.stdin.take().expect("it is piped");
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));
        let (page, complaints) = (Value::Null, Vec::new());
        let mut browser =
            Browser { process, requests, answers, last_id: 0, page, complaints, _profile: profile };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let attached = browser.call("Target.attachToTarget", json!({ "targetId": target, "flatten": true }));
        browser.page = attached["sessionId"].clone();
        for domain in ["Runtime.enable", "Log.enable", "Page.enable"] {
            browser.call(domain, json!({}));
        }
        browser.call("Page.navigate", json!({ "url": url }));
        browser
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
        eventually(condition, async || (self.eval(condition) == Value::Bool(true)).then_some(())).await;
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

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut request = json!({ "id": self.last_id, "method": method, "params": params });
        if !self.page.is_null() {
            request["sessionId"] = self.page.clone();
        }
        let sent = self.requests.write_all(format!("{request}\0").as_bytes());
        sent.expect("chromium runs: `apt-get install chromium`");
        loop {
            let mut bytes = Vec::new();
            self.answers.read_until(0, &mut bytes).expect("chromium answers");
            assert!(bytes.pop().is_some(), "chromium is missing or has exited");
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
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
