import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusViews
import ApusWire
import Glibc

/// The contents of the files `node` and `view`, each taken from the newer of its intact copies.
struct NodeFiles {
    /// Nil if no copy of `node` is intact.
    var identity: DiskIdentity?
    /// Nil if no copy of `view` is intact.
    var record: VoterRecord?
    /// A description of each damaged or missing copy.
    private(set) var damage: [String] = []
    /// Whether the directory has never been used, or its first start was interrupted before it wrote `node`.
    private(set) var isNew = false

    static func copies(of fileName: String) -> [String] { [fileName, fileName + ".copy"] }

    private enum Copy<Content> {
        case intact(Content)
        case missing
        case damaged
        /// A later release wrote the file, unless its version number is damaged.
        case newer(StoredNodeError)

        var content: Content? { if case .intact(let content) = self { content } else { nil } }
        var isMissing: Bool { if case .missing = self { true } else { false } }
    }

    /// Reads the files, and modifies nothing.
    ///
    /// - Throws: An error if a file cannot be opened, or a later release wrote it.
    init(reading volume: any Volume) throws {
        let identities = try Self.read(StoredNode.identityFile, upTo: Limits.identityBytes, in: volume) {
            bytes throws(StoredNodeError) in try DiskIdentity.decode(bytes)
        }
        let records = try Self.read(StoredNode.viewFile, upTo: Limits.frameBytes, in: volume, decode: Self.decodeRecord)
        // Apus 1.3 updates only the first copy of `node`, and writes no revision.
        identity = identities.compactMap(\.content).max { $0.revision ?? .max < $1.revision ?? .max }
        // If Apus 1.3 has used the directory last, the second copy of `view` is outdated.
        let isFromEarlierRelease = identity != nil && identity?.revision == nil
        record = records.prefix(isFromEarlierRelease ? 1 : 2).compactMap(\.content).max { $0.isOlder(than: $1) }
        let hasJournal = try volume.hasJournal()
        isNew = identities.allSatisfy(\.isMissing) && record?.view == nil && !hasJournal
        guard !isNew else { return }
        // A copy is written before the first file that has a revision, and a first start may end between the two.
        let expectsCopies = identity.map { $0.revision != nil } ?? false
        let isFirstStart = record != nil && record?.view == nil && !hasJournal
        recordDamage(to: identities, of: StoredNode.identityFile, expected: isFirstStart ? 0 : expectsCopies ? 2 : 1)
        recordDamage(to: records, of: StoredNode.viewFile, expected: expectsCopies ? 2 : 1)
    }

    private static func read<Content>(
        _ fileName: String, upTo limit: Int, in volume: any Volume,
        decode: ([UInt8]) throws(StoredNodeError) -> Content?
    ) throws -> [Copy<Content>] {
        let copies: [Copy<Content>] = try copies(of: fileName).map { name in
            do {
                return try volume.read(name, upTo: limit).map { try decode($0).map(Copy.intact) ?? .damaged }
                    ?? .missing
            } catch let error as SystemError where [EIO, EFBIG].contains(error.code) {
                return .damaged
            } catch let error as StoredNodeError {
                return .newer(error)
            }
        }
        // Every release writes both copies alike, so an intact one shows that the other's version number is damaged.
        for case .newer(let error) in copies where copies.allSatisfy({ $0.content == nil }) { throw error }
        return copies
    }

    private static func decodeRecord(_ bytes: [UInt8]) throws(StoredNodeError) -> VoterRecord? {
        do {
            return try VoterRecord(fileBytes: bytes)
        } catch {
            switch error {
            case .notARecord, .torn, .wrongChecksum: return nil
            // A valid checksum over content that cannot be read means a later release, for example a higher feature level.
            case .unknownVersion, .invalid: throw StoredNodeError("\(error)")
            }
        }
    }

    /// - Parameter expected: How many of the copies must exist.
    private mutating func recordDamage<Content>(to copies: [Copy<Content>], of fileName: String, expected: Int) {
        for (index, name) in Self.copies(of: fileName).enumerated() where copies[index].content == nil {
            if !copies[index].isMissing {
                damage.append("the file `\(name)` is damaged")
            } else if index < expected {
                damage.append("the file `\(name)` is missing")
            }
        }
    }

    /// Durably writes the identity with the next revision, unless both copies already hold it. Returns the identity on
    /// disk.
    static func write(_ identity: DiskIdentity, to volume: any Volume) throws(SystemError) -> DiskIdentity {
        let isCurrent = copies(of: StoredNode.identityFile).allSatisfy {
            // Dropped: a read error, because the file is then rewritten.
            (try? volume.read($0, upTo: Limits.identityBytes)) == identity.fileBytes()
        }
        guard !isCurrent else { return identity }
        var next = identity
        next.revision = (identity.revision ?? 0) + 1
        try volume.replaceBothCopiesBlocking(of: StoredNode.identityFile, with: next.fileBytes())
        return next
    }
}

extension VoterRecord {
    /// Returns whether this record precedes `other`, which is a record of the same voter.
    fileprivate func isOlder(than other: VoterRecord) -> Bool {
        let (mine, theirs) = (view?.number ?? 0, other.view?.number ?? 0)
        if mine != theirs { return mine < theirs }
        for (mine, theirs) in [(promised, other.promised), (accepted?.ballot, other.accepted?.ballot)]
        where mine != theirs {
            guard let mine, let theirs else { return mine == nil }
            return mine < theirs
        }
        return generation < other.generation
    }
}
