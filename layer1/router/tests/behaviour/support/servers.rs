//! Real Node.js, Python, PHP and Java servers for one small site, of which `/admin/page.html` is to be protected.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::eventually;

/// The content of the protected page.
pub(crate) const SECRET: &str = "the protected page";

/// Builds the URL in either of the two usual ways, and ignores case as Express does.
const NODE: &str = r"
const server = require('http').createServer((request, response) => {
  try {
    const origin = `http://${request.headers.host}`;
    const { pathname } = /^\/\w/.test(request.url) ? new URL(origin + request.url) : new URL(request.url, origin);
    const file = require('path').normalize(decodeURIComponent(pathname)).toLowerCase();
    response.end(require('fs').readFileSync(`.${file}`));
  } catch {
    response.writeHead(404).end();
  }
});
server.listen(0, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}/`));
";

/// A front controller, which PHP's server runs for paths that name no file. It follows the headers of IIS,
/// and decodes a path that the server has decoded before.
const PHP: &str = r"<?php
$path = $_SERVER['HTTP_X_ORIGINAL_URL'] ?? $_SERVER['HTTP_X_REWRITE_URL'] ?? $_SERVER['PATH_INFO']
    ?? parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH);
if (rtrim(urldecode($path), '. ') === '/admin/page.html') readfile('admin/page.html');
";

/// Tomcat with its default servlet.
const JAVA: &str = r#"
public class Site {
  public static void main(String[] arguments) throws Exception {
    var tomcat = new org.apache.catalina.startup.Tomcat();
    tomcat.setBaseDir("../tomcat");
    tomcat.setPort(0);
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    var context = tomcat.addContext("", System.getProperty("user.dir"));
    tomcat.addServlet("", "files", new org.apache.catalina.servlets.DefaultServlet());
    context.addServletMappingDecoded("/", "files");
    tomcat.start();
    System.out.println("http://127.0.0.1:" + tomcat.getConnector().getLocalPort() + "/");
    tomcat.getServer().await();
  }
}
"#;

/// A server's process, which is killed when this is dropped.
pub(crate) struct Server {
    pub(crate) name: &'static str,
    process: Child,
    log: PathBuf,
}

impl Server {
    /// Writes the site to `dir` and starts all servers. `packages` is where PHP and Tomcat are unpacked.
    pub(crate) fn start_all(dir: &Path, packages: &Path) -> [Self; 4] {
        let site = dir.join("site");
        fs::create_dir_all(site.join("admin/open")).unwrap();
        fs::create_dir(site.join("x")).unwrap();
        for (file, content) in [
            ("site/admin/page.html", SECRET),
            ("site/admin/open/page.html", "open"),
            ("site/x/page.html", "open"),
            ("site/index.php", PHP),
            ("Site.java", JAVA),
        ] {
            fs::write(dir.join(file), content).unwrap();
        }
        let start = |name, program: &Path, arguments: &[&str]| {
            let log = dir.join(name).with_extension("log");
            let output = File::create(&log).unwrap();
            let mut command = Command::new(program);
            command.args(arguments).current_dir(&site).stdin(Stdio::null());
            let process = command.stderr(output.try_clone().unwrap()).stdout(output).spawn();
            Self { name, process: process.expect(name), log }
        };
        let jars = format!("{}/usr/share/java/*", packages.display());
        let java = ["-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", &jars, "../Site.java"];
        let python = ["-u", "-m", "http.server", "--bind", "127.0.0.1", "0"];
        [
            start("node", Path::new("node"), &["-e", NODE]),
            start("python", Path::new("/usr/bin/python3"), &python),
            start("php", &packages.join("usr/bin/php8.2"), &["-n", "-S", "127.0.0.1:0"]),
            start("java", Path::new("java"), &java),
        ]
    }

    /// Waits until the server has printed its URL.
    pub(crate) async fn addr(&mut self) -> SocketAddr {
        let printed =
            |log: &str| log.split_once("http://")?.1.split_once(['/', ')'])?.0.parse().ok();
        let mut addr = None;
        eventually(self.name, || {
            let log = fs::read_to_string(&self.log).unwrap();
            assert!(self.process.try_wait().unwrap().is_none(), "{} exited: {log}", self.name);
            addr = printed(&log);
            std::future::ready(addr.is_some())
        })
        .await;
        addr.unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
