import ApusEventLoop
import ApusJournal
import ApusNodeCore
import ApusPrimitives
import Foundation

/// The name and the folder of a node that is called `auto`. The folder knows the name, so a restart keeps it.
///
/// Nodes may share `--data`, as containers of one service share a volume. Each has a folder of its own there, called as it is, and its
/// lock says whether somebody uses it. Who starts goes on with a folder that is free, the one with the newest view first: those of
/// nodes that were taken away before are behind, and cannot begin a cluster. If none is free the node is a new one. Chance makes its
/// name, since nobody can be asked yet who else there is.
struct OwnFolder {
    /// What `--name` says then.
    static let automatic = "auto"

    let name: NodeName
    let path: String
    let lock: DirectoryLock

    /// - Parameter warnings: folders that no node can start with, and why.
    static func take(in root: String, of cluster: String, warnings: inout [String]) throws -> OwnFolder {
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: true)
        // Of a node that had a name before.
        if let used = try StoredNode.lastUse(of: DiskVolume(root)) {
            return OwnFolder(name: used.node, path: root, lock: try DirectoryLock(root))
        }
        var known: [(name: NodeName, path: String, view: UInt64)] = []
        for entry in try FileManager.default.contentsOfDirectory(atPath: root).sorted() {
            let path = "\(root)/\(entry)"
            guard isUsed(path) else { continue }
            do {
                guard let used = try StoredNode.lastUse(of: DiskVolume(path)), used.cluster == cluster else { continue }
                known.append((used.node, path, used.view))
            } catch {
                warnings.append("skipping the data directory \(path): \(error)")
            }
        }
        for (name, path, _) in known.sorted(by: { $0.view > $1.view }) {
            do {
                return OwnFolder(name: name, path: path, lock: try DirectoryLock(path))
            } catch is DirectoryLock.Conflict {
                continue
            }
        }
        let name = Self.newName()
        let path = "\(root)/\(name)"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        return OwnFolder(name: name, path: path, lock: try DirectoryLock(path))
    }

    static func isUsed(_ folder: String) -> Bool { access("\(folder)/\(StoredNode.identityFile)", F_OK) == 0 }

    /// `node-` and 8 letters and digits: of 256 nodes two have the same once in a hundred million clusters.
    private static func newName() -> NodeName {
        let letters = "0123456789abcdefghijklmnopqrstuvwxyz"
        let text = "node-" + String((0..<8).compactMap { _ in letters.randomElement() })
        guard let name = NodeName(text) else { preconditionFailure("\(text) is a name") }
        return name
    }
}

extension NodeSettings {
    /// The same for a node that is called `auto`, with the name and the folder that it gets. Others keep theirs.
    mutating func settle(warnings: inout [String]) throws -> DirectoryLock? {
        guard name.rawValue == OwnFolder.automatic else {
            // Who names a node that has got its name so goes on with its folder.
            let own = "\(data)/\(name)"
            if !OwnFolder.isUsed(data), OwnFolder.isUsed(own) { move(to: own) }
            return nil
        }
        let folder = try OwnFolder.take(in: data, of: cluster, warnings: &warnings)
        name = folder.name
        move(to: folder.path)
        return folder.lock
    }

    private mutating func move(to folder: String) {
        if work == data + "/work" { work = folder + "/work" }
        data = folder
    }
}
