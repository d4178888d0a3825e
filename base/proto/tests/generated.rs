//! `src/generated` is committed, because the compiler that makes it takes longer to build than the
//! rest of this crate: about 50 crates.
//!
//! After a change under `proto/` write it again:
//! `UPDATE=1 cargo test -p quorate-proto --features generate --test generated`.

use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::{env, fs};

/// The checksum of all definitions and all generated code, so that neither changes alone.
const CHECKSUM: &str = "src/generated/checksum.txt";

#[test]
fn generated_code_belongs_to_the_definitions() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let is_update = env::var_os("UPDATE").is_some();
    #[cfg(feature = "generate")]
    if is_update {
        generate::generate(&own.join("proto"), &own.join("src/generated"));
    }
    assert!(!is_update || cfg!(feature = "generate"), "UPDATE=1 needs --features generate");
    let found = checksum(own);
    let recorded = own.join(CHECKSUM);
    if is_update {
        fs::write(&recorded, &found).expect("the checksum is written");
    }
    let recorded = fs::read_to_string(recorded).expect("the checksum");
    assert_eq!(found, recorded, "definitions or generated code changed: see the head of this file");
}

fn checksum(own: &Path) -> String {
    let mut files = Vec::new();
    for dir in ["proto", "src/generated"] {
        add_files(&own.join(dir), &mut files);
    }
    files.sort();
    let mut hasher = Sha256::new();
    for file in files.iter().filter(|file| !file.ends_with(CHECKSUM)) {
        hasher.update(fs::read(file).expect("a readable file"));
    }
    hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n"
}

fn add_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a readable directory") {
        let path = entry.expect("its entries").path();
        if path.is_dir() { add_files(&path, files) } else { files.push(path) }
    }
}

#[cfg(feature = "generate")]
mod generate {
    use prost::Message;
    use std::path::Path;
    use std::{fs, io};
    use tonic_prost_build::FileDescriptorSet;

    /// etcd's API; the JSON front end needs its descriptors too.
    const ETCD: [&str; 11] = [
        "mvccpb/kv.proto",
        "authpb/auth.proto",
        "etcdserverpb/kv.proto",
        "etcdserverpb/watch.proto",
        "etcdserverpb/lease.proto",
        "etcdserverpb/cluster.proto",
        "etcdserverpb/maintenance.proto",
        "etcdserverpb/auth.proto",
        "v3lockpb/lock.proto",
        "v3electionpb/election.proto",
        "grpc/health/v1/health.proto",
    ];
    const OPENTELEMETRY: [&str; 1] = ["opentelemetry/trace.proto"];
    const ENVOY: [&str; 1] = ["envoy/ratelimit.proto"];

    pub fn generate(definitions: &Path, to: &Path) {
        fs::create_dir_all(to).expect("the directory of generated code");
        let etcd = protox::compile(ETCD, [definitions]).expect("etcd's definitions compile");
        fs::write(to.join("descriptors.bin"), etcd.encode_to_vec())
            .expect("descriptors are written");
        let traces =
            protox::compile(OPENTELEMETRY, [definitions]).expect("OpenTelemetry's compile");
        let limits = protox::compile(ENVOY, [definitions]).expect("Envoy's compile");
        // Our server does not use the service traits; one test implements a trace collector.
        for (descriptors, has_server) in [(etcd, false), (traces, true), (limits, false)] {
            let code = tonic_prost_build::configure()
                .bytes(".")
                .build_server(has_server)
                .build_client(false);
            code.out_dir(to).compile_fds(descriptors.clone()).expect("code is written");
            add_clients(&descriptors, to).expect("the clients are written");
        }
    }

    /// Adds the lines for the macro in `src/client.rs`.
    fn add_clients(descriptors: &FileDescriptorSet, to: &Path) -> io::Result<()> {
        for file in &descriptors.file {
            let path = to.join(format!("{}.rs", file.package()));
            let mut code = without_names(&fs::read_to_string(&path)?);
            for service in &file.service {
                let module = snake_case(service.name());
                let client = camel_case(service.name());
                code += &format!("client! {{ {module}_client::{client}Client {{\n");
                for method in &service.method {
                    let kind = match (method.client_streaming(), method.server_streaming()) {
                        (false, false) => "unary",
                        (false, true) => "server_streaming",
                        (true, true) => "streaming",
                        (true, false) => panic!("{}: only requests are a stream", method.name()),
                    };
                    let name = snake_case(method.name());
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    let [request, response] = [method.input_type(), method.output_type()]
                        .map(|name| camel_case(name.rsplit('.').next().unwrap_or_default()));
                    code += &format!("    {kind} {name} {path:?} {request} => {response};\n");
                }
                code += "}}\n";
            }
            fs::write(path, code)?;
        }
        Ok(())
    }

    fn snake_case(name: &str) -> String {
        let mut snake = String::new();
        let letters: Vec<char> = name.chars().collect();
        let is_lowercase = |at: usize| letters.get(at).is_some_and(|letter| letter.is_lowercase());
        for (at, letter) in letters.iter().enumerate() {
            if at > 0 && letter.is_uppercase() && (is_lowercase(at - 1) || is_lowercase(at + 1)) {
                snake.push('_');
            }
            snake.extend(letter.to_lowercase());
        }
        snake
    }

    /// Only the first letter of an abbreviation is in upper case.
    fn camel_case(name: &str) -> String {
        snake_case(name).split('_').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
    }

    /// Removes the functions that convert enums from and to text: nothing calls them.
    fn without_names(code: &str) -> String {
        let mut kept = String::new();
        let mut lines = code.lines().peekable();
        while let Some(line) = lines.next() {
            if lines
                .peek()
                .is_some_and(|next| next.contains("/// String value of the enum field names"))
            {
                let indent = line.len() - line.trim_start().len();
                let end = format!("{:indent$}}}", "");
                lines.by_ref().find(|line| *line == end);
            } else {
                kept = kept + line + "\n";
            }
        }
        kept
    }
}
