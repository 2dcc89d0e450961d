import ApusJournal
import ApusPrimitives

/// The contents of the file `node`, with one key and value per line.
///
/// The second line is a CRC-32C of the other lines. Apus 1.3 ignores that line and does not write it. Later formats must
/// keep it, because only the checksum distinguishes a later format from a damaged format number.
struct DiskIdentity: Hashable, Sendable {
    static let format = 1

    var name: NodeName
    /// The cluster's name. Nil after a repair has rebuilt the file, until the node starts.
    var cluster: String?
    var disk: StoreID
    var store: StoreID
    /// The store ID under which the journal was written, or nil if it equals `store`.
    var journal: StoreID?
    /// Whether the directory is an outdated copy. See `StoredNode.outdatedCopyExitReason`.
    var isOutdated = false
    /// A counter that increases with each change, and so identifies the newer of two copies. Nil if an earlier release
    /// wrote the file.
    var revision: UInt64?

    var journalOwner: StoreHolder { StoreHolder(name: name, store: journal ?? store) }

    func fileBytes() -> [UInt8] {
        let lines: [String?] = [
            "name \(name)", cluster.map { "cluster \($0)" }, "disk \(disk)", "store \(store)",
            journal.map { "journal \($0)" }, isOutdated ? "set-back 1" : nil, "revision \(revision ?? 0)",
        ]
        let first = "apus \(Self.format)\n"
        let body = lines.compactMap(\.self).map { $0 + "\n" }.joined()
        return Array("\(first)checksum \(Self.checksum(of: Array((first + body).utf8)))\n\(body)".utf8)
    }

    private static func checksum(of bytes: [UInt8]) -> String { String(CRC32C.checksum(of: bytes), radix: 16) }

    /// Decodes the file. Returns nil if it is damaged.
    ///
    /// - Throws: An error if a later release wrote the file.
    static func decode(_ bytes: [UInt8]) throws(StoredNodeError) -> DiskIdentity? {
        var values: [Substring: Substring] = [:]
        for line in String(decoding: bytes, as: UTF8.self).split(separator: "\n") {
            guard let blank = line.firstIndex(of: " ") else { continue }
            values[line[..<blank]] = line[line.index(after: blank)...]
        }
        let newline = UInt8(ascii: "\n")
        let isCurrent = values["checksum"] != nil || values["revision"] != nil
        if isCurrent {
            let parts = bytes.split(separator: newline, maxSplits: 2, omittingEmptySubsequences: false)
            guard parts.count == 3, values["checksum"] == checksum(of: Array(parts[0] + [newline] + parts[2]))[...]
            else { return nil }
        }
        guard let format = values["apus"].flatMap({ Int($0) }) else { return nil }
        guard format <= Self.format else {
            throw StoredNodeError(
                "the data directory has format \(format), but this version of Apus supports formats up to \(Self.format); upgrade Apus"
            )
        }
        func storeID(_ key: Substring) -> StoreID? { values[key].flatMap { UInt64($0, radix: 16) }.map { StoreID($0) } }
        guard format == Self.format, bytes.last == newline, isCurrent || values["cluster"] != nil,
            let name = values["name"].flatMap({ NodeName(String($0)) }), let disk = storeID("disk"),
            let store = storeID("store")
        else { return nil }
        return DiskIdentity(
            name: name, cluster: values["cluster"].map(String.init), disk: disk, store: store,
            journal: storeID("journal"), isOutdated: values["set-back"] != nil,
            revision: values["revision"].flatMap { UInt64($0) })
    }
}
