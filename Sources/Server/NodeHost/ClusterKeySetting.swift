import ApusHTTPAPI
import ApusNodeCore
package import ApusSecurity
import Glibc

/// The `cluster-key` setting: the keys, and the file from which they are reloaded.
package struct ClusterKeySetting: Sendable {
    package var keys: KeyRing
    /// The key file. Nil if the setting contains the keys themselves, in which case changing them requires a restart.
    package var file: String?

    /// Loads the keys from a setting that contains them, or the path of their file.
    package init(_ text: String) throws(KeyRing.Invalid) {
        keys = try KeyRing.load(fromPathOrKeys: text)
        file = KeyRing.containsLiteralKeys(setting: text) ? nil : text
    }

    /// A warning if the key file is world-readable, and nil otherwise. This is not an error, because container runtimes
    /// choose the permissions of mounted secrets.
    package var warning: String? {
        var status = stat()
        guard let file, stat(file, &status) == 0, status.st_mode & S_IROTH != 0 else { return nil }
        return "the cluster key file is readable by every user of this machine; run `chmod o-r \(file)`"
    }

    /// Passes changes of the key file to the node until the task is cancelled. An invalid file leaves the keys
    /// unchanged.
    func watchKeyFile(for node: Node, authenticator: TokenAuthenticator, onHangUp: Bool) async {
        guard let file else { return }
        await WatchedFiles(paths: [file], reloadsOnHangUp: onHangUp).watchForChanges(from: []) { readResult in
            let keys = Result { () throws(KeyRing.Invalid) in
                switch readResult {
                case .success(let contents): return try KeyRing(content: contents[0])
                case .failure(let error): throw .unreadable(error.description)
                }
            }
            if case .success(let ring) = keys { authenticator.setRootTokens(ring.rootTokens) }
            node.setClusterKeys(keys)
            return true
        }
    }
}
