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
struct AutoNamedDirectory {
    /// What `--name` says then.
    static let automatic = "auto"

    let name: NodeName
    let path: String
    let lock: DirectoryLock

    /// - Parameter warnings: folders that no node can start with, and why.
    static func acquire(in root: String, of cluster: String, warnings: inout [String]) throws -> AutoNamedDirectory {
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: true)
        // Of a node that had a name before.
        if let lastUse = try StoredNode.lastUse(of: DiskVolume(root)) {
            return AutoNamedDirectory(name: lastUse.node, path: root, lock: try DirectoryLock(root))
        }
        var candidates: [(name: NodeName, path: String, view: UInt64)] = []
        for entry in try FileManager.default.contentsOfDirectory(atPath: root).sorted() {
            let path = "\(root)/\(entry)"
            guard containsNodeData(path) else { continue }
            do {
                guard let lastUse = try StoredNode.lastUse(of: DiskVolume(path)), lastUse.cluster == cluster else {
                    continue
                }
                candidates.append((lastUse.node, path, lastUse.view))
            } catch {
                warnings.append("skipping the data directory \(path): \(error)")
            }
        }
        for (name, path, _) in candidates.sorted(by: { $0.view > $1.view }) {
            do {
                return AutoNamedDirectory(name: name, path: path, lock: try DirectoryLock(path))
            } catch is DirectoryLock.Conflict {
                continue
            }
        }
        let name = Self.randomName()
        let path = "\(root)/\(name)"
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: false)
        return AutoNamedDirectory(name: name, path: path, lock: try DirectoryLock(path))
    }

    static func containsNodeData(_ directory: String) -> Bool {
        access("\(directory)/\(StoredNode.identityFile)", F_OK) == 0
    }

    /// `node-` and 8 letters and digits: of 256 nodes two have the same once in a hundred million clusters.
    private static func randomName() -> NodeName {
        let letters = "0123456789abcdefghijklmnopqrstuvwxyz"
        let text = "node-" + String((0..<8).compactMap { _ in letters.randomElement() })
        guard let name = NodeName(text) else { preconditionFailure("\(text) is a name") }
        return name
    }
}

extension NodeSettings {
    /// The same for a node that is called `auto`, with the name and the folder that it gets. Others keep theirs.
    mutating func resolveNameAndDirectory(warnings: inout [String]) throws -> DirectoryLock? {
        guard name.rawValue == AutoNamedDirectory.automatic else {
            // Who names a node that has got its name so goes on with its folder.
            let subdirectory = "\(data)/\(name)"
            if !AutoNamedDirectory.containsNodeData(data), AutoNamedDirectory.containsNodeData(subdirectory) {
                setDataDirectory(to: subdirectory)
            }
            return nil
        }
        let directory = try AutoNamedDirectory.acquire(in: data, of: cluster, warnings: &warnings)
        name = directory.name
        setDataDirectory(to: directory.path)
        return directory.lock
    }

    private mutating func setDataDirectory(to directory: String) {
        if work == data + "/work" { work = directory + "/work" }
        data = directory
    }
}
