//! Runs the client against one system, step by step.

use super::SILENCE;
use super::mask::{Names, mask};
use super::script::{Invocation, Step};
use quorate_processes::read_some;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver, Sender, TryRecvError};
use std::thread;

/// In the script, this stands for the directory of a system.
const SCRATCH: &str = "SCRATCH";

/// One system's client.
pub struct Client<'a> {
    program: &'a Path,
    endpoint: String,
    scratch: String,
    names: Names,
}

impl<'a> Client<'a> {
    /// A client of the server at `endpoint`, which writes its files to `scratch`.
    pub fn new(program: &'a Path, endpoint: String, scratch: &Path) -> Self {
        Client {
            program,
            endpoint,
            scratch: scratch.display().to_string(),
            names: Names::default(),
        }
    }

    /// Runs a step. Returns its output and exit code, with everything masked that may differ.
    ///
    /// # Errors
    /// If the program does not run.
    pub fn run(&mut self, step: &Step) -> Result<String, String> {
        let Some(meanwhile) = &step.meanwhile else {
            let said = said(&self.to_the_end(&step.call)?);
            if let Some(name) = &step.name {
                self.names.bind(name, &said);
            }
            return Ok(self.mask(&said));
        };
        let mut running = Running::start(self.start(&step.call)?);
        running.wait_for_silence();
        let mut output = String::new();
        for call in meanwhile {
            output.push_str(&said(&self.to_the_end(call)?));
        }
        running.wait_for_silence();
        Ok(self.mask(&(output + &running.stop())))
    }

    fn mask(&self, said: &str) -> String {
        mask(&said.replace(&self.scratch, SCRATCH), &self.names)
    }

    fn start(&self, call: &Invocation) -> Result<Child, String> {
        let mut command = Command::new(self.program);
        command.args(["--endpoints", &self.endpoint]);
        command.args(
            call.arguments
                .iter()
                .map(|argument| self.names.insert(&argument.replace(SCRATCH, &self.scratch))),
        );
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|source| self.lost(&source))?;
        let input = self.names.insert(&call.input);
        // A client that rejects its arguments exits without reading.
        let _ = child.stdin.as_mut().map(|stdin| stdin.write_all(input.as_bytes()));
        Ok(child)
    }

    fn to_the_end(&self, call: &Invocation) -> Result<Output, String> {
        self.start(call)?.wait_with_output().map_err(|source| self.lost(&source))
    }

    fn lost(&self, source: &std::io::Error) -> String {
        format!("cannot run {}: {source}", self.program.display())
    }
}

fn said(output: &Output) -> String {
    let end =
        output.status.code().map_or_else(|| "killed".to_owned(), |code| format!("exit {code}"));
    page(&output.stdout, &output.stderr, &end)
}

/// The output and the exit code, on separate lines.
fn page(out: &[u8], err: &[u8], end: &str) -> String {
    let whole_lines = |bytes: &[u8]| {
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        if !text.is_empty() && !text.ends_with('\n') {
            text.push_str("⏎\n");
        }
        text
    };
    format!("{}{}{end}\n", whole_lines(out), whole_lines(err))
}

/// A client that does not exit by itself.
struct Running {
    child: Child,
    /// Its output on both streams; closed once it has exited.
    chunks: Receiver<(Stream, Vec<u8>)>,
    out: Vec<u8>,
    err: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Stream {
    Out,
    Err,
}

impl Running {
    fn start(mut child: Child) -> Running {
        let (sender, chunks) = mpsc::channel();
        let out = child.stdout.take();
        let err = child.stderr.take();
        out.into_iter().for_each(|pipe| forward(Stream::Out, pipe, sender.clone()));
        err.into_iter().for_each(|pipe| forward(Stream::Err, pipe, sender.clone()));
        Running { child, chunks, out: Vec::new(), err: Vec::new() }
    }

    fn wait_for_silence(&mut self) {
        while let Ok((stream, chunk)) = self.chunks.recv_timeout(SILENCE) {
            match stream {
                Stream::Out => self.out.extend(chunk),
                Stream::Err => self.err.extend(chunk),
            }
        }
    }

    /// Stops the client, and returns its output; it may have exited before.
    fn stop(mut self) -> String {
        let ended = matches!(self.chunks.try_recv(), Err(TryRecvError::Disconnected));
        if !ended {
            // This fails only for a client that has just exited.
            let _ = self.child.kill();
        }
        let code = self.child.wait().ok().filter(|_| ended).and_then(|status| status.code());
        let end = code.map_or_else(|| "goes on".to_owned(), |code| format!("exit {code}"));
        page(&self.out, &self.err, &end)
    }
}

fn forward(
    stream: Stream,
    mut pipe: impl Read + Send + 'static,
    sender: Sender<(Stream, Vec<u8>)>,
) {
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        // Ends with the pipe, or when the receiver is dropped.
        while let Ok(len_bytes @ 1..) = read_some(&mut pipe, &mut buffer) {
            if sender.send((stream, buffer[..len_bytes].to_vec())).is_err() {
                break;
            }
        }
    });
}
