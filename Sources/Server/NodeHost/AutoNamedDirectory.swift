package import ApusEventLoop
import ApusJournal
package import ApusNodeCore
import ApusPrimitives
import Foundation

/// The name and data directory of a node started with `--name auto`. The directory stores the name, so the name
/// survives a restart.
///
/// Several nodes may share one `--data` directory, for example containers that share a volume. Each node uses a
/// subdirectory named after itself, and locks it while running.
///
/// A starting node reuses an unlocked subdirectory, and prefers the one with the newest cluster configuration (view).
/// Subdirectories with an older configuration belong to removed nodes and cannot bootstrap a cluster. If all
/// subdirectories are locked, the node creates a new one with a random name. The name is random because the node cannot
/// know yet which names are in use.
package struct AutoNamedDirectory {
    /// The value of `--name` that requests a generated name.
    static let automatic = "auto"

    let name: NodeName
    let path: String
    let lock: DirectoryLock

    /// Locks an unused data directory under `root`, or creates a new one.
    ///
    /// - Parameter warnings: Receives a message for each directory that is skipped because it is unreadable.
    static func acquire(in root: String, forCluster cluster: String, warnings: inout [String]) throws
        -> AutoNamedDirectory
    {
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: true)
        // The root is itself the data directory of a node that previously had an explicit name.
        if let lastUse = try DataDirectoryRepair.lastNodeAndView(of: DiskVolume(root)) {
            return AutoNamedDirectory(name: lastUse.node, path: root, lock: try DirectoryLock(root))
        }
        var candidates: [(name: NodeName, path: String, view: UInt64)] = []
        for entry in try FileManager.default.contentsOfDirectory(atPath: root).sorted() {
            let path = "\(root)/\(entry)"
            guard containsNodeData(path) else { continue }
            do {
                guard let lastUse = try DataDirectoryRepair.lastNodeAndView(of: DiskVolume(path)),
                    lastUse.cluster ?? cluster == cluster
                else {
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

    package static func containsNodeData(_ directory: String) -> Bool {
        // Dropped: the error, because no node can use a path that is not a readable directory.
        DataDirectoryRepair.isDataDirectory(containing: (try? DiskVolume(directory).listFileNames()) ?? [])
    }

    /// Generates a name that consists of `node-` and 8 random letters and digits. In a cluster of 256 nodes, the chance
    /// that two nodes get the same name is about one in 100 million.
    private static func randomName() -> NodeName {
        let letters = "0123456789abcdefghijklmnopqrstuvwxyz"
        let text = "node-" + String((0..<8).compactMap { _ in letters.randomElement() })
        guard let name = NodeName(text) else { preconditionFailure("\(text) is a name") }
        return name
    }
}

extension NodeConfiguration {
    /// Determines the final name and data directory. Returns the directory lock for `--name auto`, and nil for any
    /// other name.
    package mutating func resolveNameAndDirectory(warnings: inout [String]) throws -> DirectoryLock? {
        if name.rawValue == HostNodeName.keyword { name = try HostNodeName.resolve(dataDirectory: dataDirectory) }
        guard name.rawValue == AutoNamedDirectory.automatic else {
            // If the data directory has a subdirectory with this node's name and data, use that subdirectory. This
            // happens when a node first ran with `--name auto` and is now started with the generated name.
            let subdirectory = "\(dataDirectory)/\(name)"
            if !AutoNamedDirectory.containsNodeData(dataDirectory), AutoNamedDirectory.containsNodeData(subdirectory) {
                setDataDirectory(to: subdirectory)
            }
            return nil
        }
        let directory = try AutoNamedDirectory.acquire(in: dataDirectory, forCluster: cluster, warnings: &warnings)
        name = directory.name
        setDataDirectory(to: directory.path)
        return directory.lock
    }

    private mutating func setDataDirectory(to directory: String) {
        if workDirectory == dataDirectory + "/work" { workDirectory = directory + "/work" }
        dataDirectory = directory
    }
}
