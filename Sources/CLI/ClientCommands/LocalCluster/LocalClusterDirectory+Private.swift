import ApusSecurity
import Foundation

/// What `up --private` adds, so that other users of the machine stay out: a cluster key, and a password of Redis.
extension LocalClusterDirectory {
    /// Not `cluster-key`, as people call theirs: this one is written over, and removed.
    var keyFile: String { path + "/private-cluster-key" }
    /// A line of Redis' own settings: its arguments can be read by everybody.
    var redisPasswordFile: String { path + "/redis-password" }

    /// Closes the folder, and writes both.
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

    /// Nil: the cluster is not private.
    func redisPassword(of state: LocalClusterState) throws -> String? {
        guard state.isPrivate == true else { return nil }
        return try String(contentsOfFile: redisPasswordFile, encoding: .utf8).trimmed.replacing(
            "requirepass ", with: "")
    }

    /// The operator's token, if that is a node of the private cluster in this folder.
    func rootToken(for node: String) -> String? {
        guard FileManager.default.fileExists(atPath: keyFile) else { return nil }
        // Dropped: the node says that it wants a token then.
        guard let state = try? loadState(), let keys = try? KeyRing.read(setting: keyFile) else { return nil }
        // The port of a node that does not run may be another user's by now.
        let url = node.replacing("://localhost:", with: "://127.0.0.1:")
        let isLocalNode = state.nodes.contains { $0.url == url && $0.process?.isAlive == true }
        return state.isPrivate == true && isLocalNode ? keys.first.rootToken : nil
    }
}
