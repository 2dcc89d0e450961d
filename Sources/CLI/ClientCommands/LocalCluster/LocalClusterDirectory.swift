import ApusTaskHandlers
import Foundation

/// A sentence for the user, who can do something about it; the process ends with `code`.
package struct CommandFailure: Error, CustomStringConvertible {
    package var message: String
    package var code: Int32 = 1
    /// A node is there, and TLS with it has failed: that is more than that nobody answers.
    var isTLSFailure = false
    /// The API's problem document as JSON, if the failure is an error response.
    var problem: [UInt8]?
    package var description: String { message }

    package init(_ message: String, code: Int32 = 1) {
        self.message = message
        self.code = code
    }
}

/// The folder of a local cluster: `cluster.json`, `redis/`, and for every node `node-I/log` and `node-I/data`.
package struct LocalClusterDirectory: Sendable {
    /// Absolute.
    let path: String

    /// `APUS_HOME`, or `.cluster` in the current folder.
    package init(environment: [String: String] = ProcessInfo.processInfo.environment) {
        let configuredPath = environment["APUS_HOME"].flatMap { $0.isEmpty ? nil : $0 } ?? ".cluster"
        path = URL(filePath: configuredPath).standardizedFileURL.path(percentEncoded: false)
    }

    var stateFile: String { path + "/cluster.json" }
    var lockFile: String { path + "/lock" }
    /// What the nodes sign callbacks with.
    var secretsFile: String { path + "/callback-secrets" }
    var redisDirectory: String { path + "/redis" }
    /// Shared by the nodes: what one handler writes, another one can read.
    var workDirectory: String { path + "/work" }
    /// `down --wipe` leaves it.
    var backupDirectory: String { path + "/backups" }
    func nodeDirectory(of node: LocalClusterState.Node) -> String { path + "/" + node.name }
    func logFile(of node: LocalClusterState.Node) -> String { nodeDirectory(of: node) + "/log" }
    func dataDirectory(of node: LocalClusterState.Node) -> String { nodeDirectory(of: node) + "/data" }

    func createDirectory(_ directory: String) throws {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
    }

    /// Nil if nothing was ever started here.
    func loadState() throws -> LocalClusterState? {
        guard FileManager.default.fileExists(atPath: stateFile) else { return nil }
        do {
            let state = try Self.decoder.decode(
                LocalClusterState.self, from: Data(contentsOf: URL(filePath: stateFile)))
            guard state.version == LocalClusterState.currentVersion else {
                throw CommandFailure(
                    "\(stateFile) was written by another version of Apus (format \(state.version), expected "
                        + "\(LocalClusterState.currentVersion)); stop the cluster with that version, then delete the directory"
                )
            }
            return state
        } catch let error as DecodingError {
            throw CommandFailure(
                "cannot parse \(stateFile) (\(error)); stop the processes of the cluster manually, then delete the file"
            )
        }
    }

    /// Replaces the file as a whole, so that a reader never sees half of it.
    func save(_ state: LocalClusterState) throws {
        try createDirectory(path)
        try Self.encoder.encode(state).write(to: URL(filePath: stateFile), options: .atomic)
    }

    /// Makes a secret to sign callbacks with, unless there is one.
    ///
    /// - Returns: whether it was made.
    func createWebhookSecretIfMissing() throws -> Bool {
        try createDirectory(path)
        let descriptor = open(secretsFile, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            if errno == EEXIST { return false }
            throw CommandFailure("cannot create \(secretsFile): \(String(cString: strerror(errno)))")
        }
        let file = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
        try file.write(contentsOf: Data((WebhookSecrets.random() + "\n").utf8))
        return true
    }

    /// The state, for a verb that needs a cluster.
    func requireState() throws -> LocalClusterState {
        guard let state = try loadState(), !state.nodes.isEmpty else {
            throw CommandFailure("no local cluster in \(path); start one with `\(programName) up 3`", code: 2)
        }
        return state
    }

    func requireNode(_ index: Int, in state: LocalClusterState) throws -> LocalClusterState.Node {
        if let node = state.node(index) { return node }
        let known = state.nodes.map(\.name).joined(separator: ", ")
        throw CommandFailure("node-\(index) does not exist; the local cluster has \(known)")
    }

    package func dataDirectory(ofNode index: Int) throws -> String {
        dataDirectory(of: try requireNode(index, in: requireState()))
    }

    /// Holds a lock on the folder while `body` runs: two verbs that change the cluster never do at the same time.
    func withLock<Result>(_ body: () async throws -> Result) async throws -> Result {
        try createDirectory(path)
        let descriptor = open(lockFile, O_RDWR | O_CREAT | O_CLOEXEC, 0o644)
        guard descriptor >= 0 else {
            throw CommandFailure("cannot open \(lockFile): \(String(cString: strerror(errno)))")
        }
        defer { close(descriptor) }
        let locked = try await pollUntil(within: .seconds(60), every: .milliseconds(50)) {
            flock(descriptor, LOCK_EX | LOCK_NB) == 0
        }
        guard locked else {
            throw CommandFailure(
                "another command has held the lock on \(path) for a minute; try again when it has finished")
        }
        return try await body()
    }

    private static var encoder: JSONEncoder {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.prettyPrinted, .sortedKeys, .withoutEscapingSlashes]
        encoder.dateEncodingStrategy = .secondsSince1970
        return encoder
    }

    private static var decoder: JSONDecoder {
        let decoder = JSONDecoder()
        decoder.dateDecodingStrategy = .secondsSince1970
        return decoder
    }
}
