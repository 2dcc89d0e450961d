import ApusSecurity
import Foundation

/// Support for `up --private`, which keeps other users of the machine out with a cluster key and a Redis password.
extension LocalClusterDirectory {
    /// The path of the private cluster's key file. Apus overwrites and deletes this file, so it is not named
    /// `cluster-key`, which users often call their own key files.
    var keyFile: String { path + "/private-cluster-key" }
    /// The path of a Redis configuration file that holds the password. A file is used because command-line arguments
    /// are visible to all users.
    var redisPasswordFile: String { path + "/redis-password" }

    /// Restricts the directory to its owner, and generates the cluster key and the Redis password.
    func setUpPrivateCluster() throws {
        try createDirectory(path)
        try FileManager.default.setAttributes([.posixPermissions: 0o700], ofItemAtPath: path)
        let lines = [
            keyFile: ClusterKey.random().line,
            redisPasswordFile: "requirepass " + Secret.encode(prefix: "", secret: Secret.randomBytes()),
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

    /// Returns the root token of the private cluster in this directory. Returns nil unless the cluster is private and
    /// the URL belongs to one of its running nodes.
    func rootToken(forNodeURL node: String) -> String? {
        guard FileManager.default.fileExists(atPath: keyFile) else { return nil }
        // Dropped: errors from reading the state or key file; without a token, the node reports that one is required.
        guard let state = try? loadState(), let keys = try? KeyRing.load(fromPathOrKeys: keyFile) else { return nil }
        // Use the token only for a running node, because the port of a stopped node may now belong to another user's
        // process.
        let url = node.replacing("://localhost:", with: "://127.0.0.1:")
        let isLocalNode = state.nodes.contains { $0.url == url && $0.process?.isAlive == true }
        return state.isPrivate == true && isLocalNode ? keys.first.rootToken : nil
    }
}
