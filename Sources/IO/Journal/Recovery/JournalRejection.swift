public import ApusPrimitives

/// The reason why a journal cannot be opened. The journal has not been modified. The description names the file and
/// the offset.
public enum JournalRejection: Error, Hashable, Sendable, CustomStringConvertible {
    /// Data that was durable has been corrupted.
    case damaged(file: String, offset: Int, reason: String)
    /// Segments that were durable are missing.
    case missing(from: UInt64, to: UInt64)
    /// The journal belongs to another node, or to another data directory (store ID) of this node.
    case foreign(file: String, owner: StoreHolder, expected: StoreHolder)
    /// The journal was written in a newer format than this version supports.
    case unsupportedVersion(file: String, version: Int, known: Int)

    /// Whether the journal is this node's own, but has lost data.
    public var isDamage: Bool {
        switch self {
        case .damaged, .missing: true
        case .foreign, .unsupportedVersion: false
        }
    }

    public var description: String {
        switch self {
        case .damaged(let file, let offset, let reason):
            "\(file) is damaged at offset \(offset): \(reason)"
        case .missing(let from, let to):
            from == to
                ? "journal segment \(SegmentName.fileName(for: from)) is missing"
                : "journal segments \(SegmentName.fileName(for: from)) to \(SegmentName.fileName(for: to)) are missing"
        case .foreign(let file, let owner, let expected):
            "\(file) belongs to node \(owner.name) (store \(owner.store)), not to \(expected.name) (store "
                + "\(expected.store)); check the data directory, because nodes cannot share a directory or use a "
                + "copy of another node's journal"
        case .unsupportedVersion(let file, let version, let known):
            "\(file) has format \(version), but this version of Apus supports only formats up to \(known); "
                + "run the version that wrote the file, or a newer one"
        }
    }
}
