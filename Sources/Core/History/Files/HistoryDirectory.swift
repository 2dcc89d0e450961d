import Synchronization

/// A directory in which a node stores history or archive files. All methods block, can be called from any thread, and
/// never sync to disk.
public protocol HistoryDirectory: Sendable {
    /// Returns the size of each file, keyed by file name.
    func fileSizes() throws -> [String: Int]
    /// Reads up to `count` bytes starting at `offset`. Returns nil if the file does not exist.
    func readFile(named name: String, from offset: Int, count: Int) throws -> [UInt8]?
    /// Appends to a file, creating the file if needed. After an error, some of the bytes may have been written.
    func append(_ bytes: [UInt8], toFile name: String) throws
    /// Renames a file, replacing any file that has the new name.
    func renameFile(_ name: String, to newName: String) throws
    /// Removes a file, if it exists.
    func removeFile(named name: String) throws
}

extension HistoryDirectory {
    /// Replaces a file atomically, so that readers see either the old or the new content.
    func replaceFile(named name: String, with bytes: [UInt8]) throws {
        try removeFile(named: "next")
        try append(bytes, toFile: "next")
        try renameFile("next", to: name)
    }
}

/// An in-memory directory for the simulator.
public final class InMemoryHistoryDirectory: HistoryDirectory {
    private let files = Mutex<[String: [UInt8]]>([:])  // Bound: at most the capacity of the store that writes here.

    public init() {}

    /// Modifies the files directly, to inject faults.
    public func modifyFiles(_ body: (inout [String: [UInt8]]) -> Void) {
        var all = files.withLock { $0 }
        body(&all)
        let changed = all
        files.withLock { $0 = changed }
    }

    public func fileSizes() -> [String: Int] { files.withLock { $0.mapValues(\.count) } }

    public func readFile(named name: String, from offset: Int, count: Int) -> [UInt8]? {
        files.withLock { $0[name].map { Array($0.dropFirst(offset).prefix(count)) } }
    }

    public func append(_ bytes: [UInt8], toFile name: String) { files.withLock { $0[name, default: []] += bytes } }

    public func renameFile(_ name: String, to newName: String) {
        files.withLock { if let bytes = $0.removeValue(forKey: name) { $0[newName] = bytes } }
    }

    public func removeFile(named name: String) { files.withLock { $0[name] = nil } }
}
