//! Starts the threads of the pool in the model checker.

use shuttle::thread::{self, JoinHandle};

#[derive(Default)]
pub struct Threads(Vec<JoinHandle<()>>);

impl Threads {
    pub fn spawn(
        &mut self,
        name: &str,
        body: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        self.0.push(thread::Builder::new().name(name.to_owned()).spawn(body)?);
        Ok(())
    }

    pub fn join(&mut self) {
        for thread in self.0.drain(..) {
            thread.join().expect("no thread panics");
        }
    }
}
