import ApusTaskHandlers
import Foundation

/// The directory of a local cluster. It holds `cluster.json`, `redis/`, and `node-I/log` and `node-I/data` for every
/// node.
package struct LocalClusterDirectory: Sendable {
    /// The absolute path of the directory.
    let path: String

    /// Uses `APUS_HOME`, or `.cluster` in the current directory.
    package init(environment: [String: String] = ProcessInfo.processInfo.environment) {
        let configuredPath = environment["APUS_HOME"].flatMap { $0.isEmpty ? nil : $0 } ?? ".cluster"
        path = URL(filePath: configuredPath).standardizedFileURL.path(percentEncoded: false)
    }

    var stateFile: String { path + "/cluster.json" }
    var lockFile: String { path + "/lock" }
    /// The file with the secret that the nodes sign webhooks with.
    var secretsFile: String { path + "/callback-secrets" }
    var redisDirectory: String { path + "/redis" }
    /// The work directory. All nodes share it, so that one handler can read the files that another writes.
    var workDirectory: String { path + "/work" }
    /// The directory for backup files, which `down --wipe` keeps.
    var backupDirectory: String { path + "/backups" }
    func nodeDirectory(of node: LocalClusterState.Node) -> String { path + "/" + node.name }
    func logFile(of node: LocalClusterState.Node) -> String { nodeDirectory(of: node) + "/log" }
    func dataDirectory(of node: LocalClusterState.Node) -> String { nodeDirectory(of: node) + "/data" }

    func createDirectory(_ directory: String) throws {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
    }

    /// Reads the state file. Returns nil if no cluster was ever started in this directory.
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

    /// Replaces the state file atomically, so that a reader never sees a partial file.
    func save(_ state: LocalClusterState) throws {
        try createDirectory(path)
        try Self.encoder.encode(state).write(to: URL(filePath: stateFile), options: .atomic)
    }

    /// Generates a webhook signing secret unless one exists.
    ///
    /// - Returns: True if a new secret was created.
    func createWebhookSecretIfMissing() throws -> Bool {
        try createDirectory(path)
        let descriptor = open(secretsFile, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else {
            if errno == EEXIST { return false }
            throw CommandFailure("cannot create \(secretsFile): \(String(cString: strerror(errno)))")
        }
        let file = FileHandle(fileDescriptor: descriptor, closeOnDealloc: true)
        try file.write(contentsOf: Data((WebhookSecrets.generateSecret() + "\n").utf8))
        return true
    }

    /// Reads the state file, and throws if there is no local cluster.
    func requireState(advice: String = "start one with") throws -> LocalClusterState {
        guard let state = try loadState(), !state.nodes.isEmpty else {
            throw CommandFailure("no local cluster in \(path); \(advice) `\(programName) up 3`", code: 2)
        }
        return state
    }

    func requireNode(number nodeNumber: Int, in state: LocalClusterState) throws -> LocalClusterState.Node {
        if let node = state.node(number: nodeNumber) { return node }
        let known = state.nodes.map(\.name).joined(separator: ", ")
        throw CommandFailure("node-\(nodeNumber) does not exist; the local cluster has \(known)")
    }

    package func dataDirectory(ofNodeNumber nodeNumber: Int) throws -> String {
        dataDirectory(of: try requireNode(number: nodeNumber, in: requireState()))
    }

    /// Holds an exclusive lock on the directory while `body` runs, so that two commands never change the cluster
    /// concurrently.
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
