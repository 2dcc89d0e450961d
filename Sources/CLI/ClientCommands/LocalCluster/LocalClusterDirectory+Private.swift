import ApusSecurity
import Foundation

/// Support for `up --private`, which keeps other users of the machine out with a cluster key and a Redis password.
extension LocalClusterDirectory {
    /// The cluster key file. It is overwritten and deleted, so its name avoids `cluster-key`, which users give their
    /// own key files.
    var keyFile: String { path + "/private-cluster-key" }
    /// A Redis configuration file with the password. Command-line arguments would be visible to all users.
    var redisPasswordFile: String { path + "/redis-password" }

    /// Restricts the directory to its owner, and generates the cluster key and the Redis password.
    func makePrivate() throws {
        try createDirectory(path)
        try FileManager.default.setAttributes([.posixPermissions: 0o700], ofItemAtPath: path)
        let lines = [
            keyFile: ClusterKey.random().line, redisPasswordFile: "requirepass " + Secret.encode("", Secret.random()),
        ]
        for (file, line) in lines {
            try (line + "\n").write(toFile: file, atomically: true, encoding: .utf8)
            try FileManager.default.setAttributes([.posixPermissions: 0o600], ofItemAtPath: file)
        }
    }

    /// Reads the Redis password. Returns nil if the cluster is not private.
    func redisPassword(of state: LocalClusterState) throws -> String? {
        guard state.isPrivate == true else { return nil }
        return try String(contentsOfFile: redisPasswordFile, encoding: .utf8).trimmed.replacing(
            "requirepass ", with: "")
    }

    /// Returns the root token if `node` is the URL of a running node of the private cluster in this directory.
    func rootToken(for node: String) -> String? {
        guard FileManager.default.fileExists(atPath: keyFile) else { return nil }
        // Dropped: the node then responds that a token is required.
        guard let state = try? loadState(), let keys = try? KeyRing.read(setting: keyFile) else { return nil }
        // The port of a stopped node may now belong to another user's process.
        let url = node.replacing("://localhost:", with: "://127.0.0.1:")
        let isLocalNode = state.nodes.contains { $0.url == url && $0.process?.isAlive == true }
        return state.isPrivate == true && isLocalNode ? keys.first.rootToken : nil
    }
}
