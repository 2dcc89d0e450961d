import ApusClientCommands
import ApusHTTPAPI
import ApusNodeCore
import ApusSecurity
import Glibc

/// The setting `cluster-key`: the keys, and the file that they are read from again.
struct ClusterKeySetting: Equatable, Sendable {
    var keys: KeyRing
    /// Nil: the setting has the keys themselves, and others take a restart.
    var file: String?

    /// Containers mount secrets as they like, so this stops no node.
    var warning: String? {
        var status = stat()
        guard let file, stat(file, &status) == 0, status.st_mode & S_IROTH != 0 else { return nil }
        return "the cluster key file is readable by every user of this machine; run `chmod o-r \(file)`"
    }

    /// Gives the node what the file has from now on, until the task is cancelled. A bad file changes nothing.
    func watch(for node: Node, _ gate: TokenGate) async {
        guard let file else { return }
        await WatchedFiles(paths: [file]).watch(after: []) { look in
            let keys = Result { () throws(KeyRing.Invalid) in
                switch look {
                case .success(let contents): return try KeyRing(content: contents[0])
                case .failure(let error): throw .unreadable(error.description)
                }
            }
            if case .success(let ring) = keys { gate.setRootTokens(ring.rootTokens) }
            node.setKeys(keys)
            return true
        }
    }
}

extension SettingReader {
    /// The name of a file, or keys themselves where others do not see them. They are told in no message.
    mutating func clusterKey() -> ClusterKeySetting? {
        guard let said = said(.clusterKey), !said.text.isEmpty else { return nil }
        let file = KeyRing.isKey(said.text) ? nil : said.text
        if file == nil, case .flag = said.origin {
            complain(NodeSetting.clusterKey.secretInFlag("a key", at: said.origin))
            return nil
        }
        do throws(KeyRing.Invalid) {
            return ClusterKeySetting(keys: try KeyRing.read(setting: said.text), file: file)
        } catch {
            complain("\(said.origin): \(file.map { "`\($0)`" } ?? "the value") \(error)")
            return nil
        }
    }

    mutating func yesOrNo(_ setting: NodeSetting) -> Bool {
        value(setting, standard: false, "yes or no") { ["yes": true, "true": true, "no": false, "false": false][$0] }
    }
}
