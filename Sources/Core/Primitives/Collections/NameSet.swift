/// An immutable set of names, such as the task types or queues that a worker accepts.
///
/// A worker sends up to a thousand names with every request. Creating the set sorts and hashes them once. After that,
/// hashing the set takes constant time, and so does comparing it with one of its copies or with a set of other names.
/// Code that handles a request should therefore pass the set on, instead of creating an equal one.
public struct NameSet: Sendable, Hashable, RandomAccessCollection, ExpressibleByArrayLiteral {
    private final class Storage: Sendable {
        let listed: [String]
        let sorted: [String]
        let members: Set<String>
        let hash: Int

        init(_ members: Set<String>, listed: [String]? = nil) {
            self.members = members
            sorted = members.indexSorted()
            self.listed = listed ?? sorted
            hash = sorted.hashValue
        }
    }

    private static let emptyStorage = Storage([])

    private let storage: Storage

    public init(_ names: some Sequence<String>) {
        let members = Set(names)
        storage = members.isEmpty ? Self.emptyStorage : Storage(members)
    }

    /// Creates a set that remembers how a client or a peer listed the names.
    public init(listing names: [String]) {
        storage = names.isEmpty ? Self.emptyStorage : Storage(Set(names), listed: names)
    }

    public init(arrayLiteral names: String...) { self.init(names) }

    /// The names in ascending order, which is also the order of iteration.
    public var names: [String] { storage.sorted }

    /// The names as they were listed, for reports and messages. Their order does not affect equality.
    public var listed: [String] { storage.listed }

    /// The approximate size in bytes. Takes linear time.
    public var cost: Int { storage.listed.reduce(0) { $0 + $1.utf8.count + 80 } }

    public var startIndex: Int { 0 }
    public var endIndex: Int { storage.sorted.count }
    public subscript(position: Int) -> String { storage.sorted[position] }

    public func contains(_ name: String) -> Bool { storage.members.contains(name) }

    public func hash(into hasher: inout Hasher) { hasher.combine(storage.hash) }

    public static func == (a: NameSet, b: NameSet) -> Bool {
        a.storage === b.storage || a.storage.hash == b.storage.hash && a.storage.sorted == b.storage.sorted
    }
}

/// Maps the encoded form of a list of names to its `NameSet`, so that a list that arrives with every request is
/// validated, sorted and hashed only once.
public struct NameSetCache: Sendable {
    /// Hashes and compares many bytes per step. `ArraySlice` would visit them one by one, which takes ten times as long.
    private struct Encoding: Hashable {
        let bytes: ArraySlice<UInt8>

        func hash(into hasher: inout Hasher) { bytes.withUnsafeBytes { hasher.combine(bytes: $0) } }

        static func == (a: Encoding, b: Encoding) -> Bool {
            a.bytes.count == b.bytes.count
                && a.bytes.withUnsafeBufferPointer { a in
                    b.bytes.withUnsafeBufferPointer { b in a.indices.reduce(0) { $0 | (a[$1] ^ b[$1]) } == 0 }
                }
        }
    }

    private let cache = MemoCache<Encoding, NameSet>()

    public init() {}

    public subscript(encoding: ArraySlice<UInt8>) -> NameSet? { cache[Encoding(bytes: encoding)] }

    /// Stores a list that has passed validation.
    public func insert(_ names: NameSet, encodedAs encoding: ArraySlice<UInt8>) {
        // The copy keeps the rest of the request from being retained.
        cache.insert(names, for: Encoding(bytes: Array(encoding)[...]), bytes: encoding.count + names.cost)
    }
}
