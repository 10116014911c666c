//! curl as a browser and as an API client. It sends every request to 127.0.0.1.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use stead_testkit::lab::Agent;

#[derive(Debug)]
pub(super) struct Response {
    pub(super) status: u16,
    /// The last URL, after redirects.
    pub(super) url: String,
    /// The heads and the last body.
    pub(super) text: String,
}

impl Response {
    #[track_caller]
    pub(super) fn between(&self, start: &str, end: char) -> String {
        let (_, rest) = self.text.split_once(start).unwrap_or_else(|| panic!("{start}: {self:?}"));
        rest.split(end).next().unwrap().to_owned()
    }

    #[track_caller]
    pub(super) fn assert(&self, status: u16, text: &str) {
        assert!(self.status == status && self.text.contains(text), "expected {text:?}: {self:?}");
    }
}

fn command() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sik", "--noproxy", "*", "--connect-to", "::127.0.0.1:"]);
    curl
}

/// A process with piped output, which is killed on drop.
pub(super) struct Process(pub(super) Child);

impl Process {
    pub(super) fn start(command: &mut Command) -> Self {
        Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    /// Waits for the first line that contains `text`.
    pub(super) fn line_with(&mut self, text: &str) -> String {
        let mut lines = BufReader::new(self.0.stdout.as_mut().unwrap()).lines();
        lines.find_map(|line| line.ok().filter(|line| line.contains(text))).expect(text)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts a request whose response stays open.
pub(super) fn open_stream(url: &str, options: &[&str]) -> Process {
    let mut curl = Process::start(command().args(["-N", "-m", "300"]).args(options).arg(url));
    curl.line_with("app got");
    curl
}

pub(super) fn curl(url: &str, options: &[&str]) -> Response {
    let mut curl = command();
    curl.args(["-m", "30"]);
    curl.args(["-w", "\n%{http_code} %{url_effective}"]).args(options).arg(url);
    let output = String::from_utf8_lossy(&curl.output().unwrap().stdout).into_owned();
    let (text, last) = output.rsplit_once('\n').unwrap();
    let (status, url) = last.split_once(' ').unwrap();
    Response { status: status.parse().unwrap(), url: url.to_owned(), text: text.to_owned() }
}

pub(super) struct Browser {
    jar: PathBuf,
    origin_key: String,
}

impl Browser {
    pub(super) fn new(agent: &Agent, name: &str) -> Self {
        Self { jar: agent.dir().join(name), origin_key: "none".to_owned() }
    }

    pub(super) fn open(&self, url: &str, options: &[&str]) -> Response {
        let jar = self.jar.to_str().unwrap();
        curl(url, &[&["-L", "-H", "Accept: text/html", "-b", jar, "-c", jar], options].concat())
    }

    /// Sends a form of `page` as the UI's script does.
    pub(super) fn post(&self, page: &Response, path: &str, fields: &[&str]) -> Response {
        let csrf = format!("X-Stead-CSRF: {}", page.between("csrf-token\" content=\"", '"'));
        let key = format!("X-Stead-Origin-Key: {}", self.origin_key);
        let origin = page.url.split("/ui/").next().unwrap();
        let headers = ["-H", &csrf, "-H", &key, "-H", &format!("Origin: {origin}")];
        let form: Vec<_> = fields.iter().flat_map(|field| ["--data-urlencode", *field]).collect();
        self.open(&format!("{origin}{path}"), &[&headers[..], &form].concat())
    }

    /// Logs in on the UI's login page, and returns the page that follows.
    pub(super) fn log_in(&mut self, page: &Response, token: &str) -> Response {
        let next = format!("next={}", page.between("name=\"next\" value=\"", '"'));
        self.submit_login(page, "/ui/login", &[&format!("token={token}"), &next])
    }

    /// Sends a form that starts a session, and returns the page that follows.
    pub(super) fn submit_login(
        &mut self,
        page: &Response,
        path: &str,
        fields: &[&str],
    ) -> Response {
        let outcome = self.post(page, path, fields);
        self.origin_key = outcome.between("\"originKey\":\"", '"');
        let origin = page.url.split("/ui/").next().unwrap();
        self.open(&format!("{origin}{}", outcome.between("\"location\":\"", '"')), &[])
    }

    pub(super) fn authorize(&self, page: &Response) -> Response {
        let ticket = format!("ticket={}", page.between("name=\"ticket\" value=\"", '"'));
        self.post(page, "/ui/login/site", &[&ticket])
    }

    /// Returns the route's URL with a code.
    pub(super) fn code(&self, page: &Response) -> String {
        self.authorize(page).between("\"location\":\"", '"')
    }
}
