import Synchronization

/// The folder in which a node keeps its past. Calls block, may come from any thread, and sync nothing.
public protocol HistoryDirectory: Sendable {
    /// The size of each file, by its name.
    func fileSizes() throws -> [String: Int]
    /// At most `count` bytes from `offset` on; nil: there is no such file.
    func read(_ name: String, from offset: Int, count: Int) throws -> [UInt8]?
    /// Makes the file if there is none. After an error a part may have been written.
    func append(_ bytes: [UInt8], to name: String) throws
    /// Replaces a file that has the new name.
    func rename(_ name: String, to new: String) throws
    /// A file that is not there is no error.
    func remove(_ name: String) throws
}

extension HistoryDirectory {
    /// Readers see all of the old content, or all of the new.
    func replace(_ name: String, with bytes: [UInt8]) throws {
        try remove("next")
        try append(bytes, to: "next")
        try rename("next", to: name)
    }
}

/// A folder in memory, for the simulator.
public final class InMemoryHistoryDirectory: HistoryDirectory {
    private let files = Mutex<[String: [UInt8]]>([:])  // Bound: what writes into it.

    public init() {}

    /// For faults.
    public func modifyFiles(_ body: (inout [String: [UInt8]]) -> Void) {
        var all = files.withLock { $0 }
        body(&all)
        let changed = all
        files.withLock { $0 = changed }
    }

    public func fileSizes() -> [String: Int] { files.withLock { $0.mapValues(\.count) } }

    public func read(_ name: String, from offset: Int, count: Int) -> [UInt8]? {
        files.withLock { $0[name].map { Array($0.dropFirst(offset).prefix(count)) } }
    }

    public func append(_ bytes: [UInt8], to name: String) { files.withLock { $0[name, default: []] += bytes } }

    public func rename(_ name: String, to new: String) {
        files.withLock { if let bytes = $0.removeValue(forKey: name) { $0[new] = bytes } }
    }

    public func remove(_ name: String) { files.withLock { $0[name] = nil } }
}
