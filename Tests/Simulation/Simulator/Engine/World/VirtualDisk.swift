import ApusEventLoop
import ApusJournal
import ApusPrimitives
import Glibc

/// The disk of one machine: a single directory of files, with both durable and unsynced data. The disk outlives the
/// machine's processes.
///
/// **Contents.** Processes see the latest contents of a file, and the disk remembers the changes since the file's last
/// sync. A power loss keeps a random prefix of those changes. The first lost write may survive in part (a torn write),
/// with zeros in place of some missing data.
///
/// **Names.** A power loss usually keeps a prefix of the creations, renames and removals since the last
/// `syncDirectory`, because file systems write names in order. Sometimes each change is kept or lost independently,
/// because POSIX guarantees no order.
///
/// A process exit alone loses no written data, because the kernel has the data.
///
/// `@unchecked`: used only on the simulation thread.
package final class VirtualDisk: @unchecked Sendable {
    fileprivate enum Change {
        case append(count: Int)
        /// A truncation, with the removed bytes so that a power loss can restore them.
        case truncate(tail: [UInt8])
    }

    private enum NameChange {
        case create(String, Int)
        case rename(String, String)
        case remove(String)
    }

    fileprivate struct File {
        var bytes: [UInt8] = []
        var reserved = 0
        /// The unsynced changes, oldest first.
        var changes: [Change] = []
        /// Whether a sync has failed. The kernel then treats the pages as clean, and no later sync writes them.
        var isPoisoned = false
        /// Whether the file is padded with zeros, which reads return after `bytes`.
        var isPadded = false

        /// The length of the file's prefix that survives any power loss.
        var durableBytes: Int {
            var length = bytes.count
            var least = length
            for change in changes.reversed() {
                switch change {
                case .append(let count): length -= count
                case .truncate(let tail): length += tail.count
                }
                least = min(least, length)
            }
            return least
        }
    }

    private static let padding = [UInt8](repeating: 0, count: 100)

    /// The disk's latency and capacity, which may be changed at any time.
    package var settings: DiskSettings
    package private(set) var counters = DiskCounters()
    package let stall = DiskStall()
    private var random: SeededGenerator
    /// The files by file number. Numbers are never reused. Iterated only in sorted order, so that runs are
    /// deterministic.
    private var contents: [Int: File] = [:]
    private var names: [String: Int] = [:]
    private var durableNames: [String: Int] = [:]
    private var nameChanges: [NameChange] = []
    private var lastFile = 0
    private var failure: (countdown: Int, code: Int32)?
    /// Called with the new name and the contents of each renamed file.
    var renameObserver: (String, [UInt8]) -> Void = { _, _ in }

    init(settings: DiskSettings, seed: UInt64) {
        self.settings = settings
        random = SeededGenerator(seed: seed)
    }

    // MARK: Faults

    /// Makes one operation fail with EIO after the next `count` operations have succeeded. Later operations succeed
    /// again.
    package func scheduleFailure(afterOperationCount count: Int) { failure = (count, EIO) }
    /// Cancels a failure that `scheduleFailure` has scheduled and that has not occurred yet.
    package func cancelPendingFailure() { failure = nil }

    package enum Part: Sendable, CaseIterable {
        /// The bytes that are not synced yet.
        case unsynced
        /// The bytes that survive a power loss.
        case durable
    }

    package struct Flip: Sendable, Equatable {
        package let file: String
        package let offset: Int
        package let bit: Int
    }

    /// Flips one random bit in the named file, or in any file if `name` is nil.
    /// - Returns: The location of the bit, or nil if the chosen part has no bytes.
    @discardableResult
    package func flipBit(in part: Part, ofFileNamed name: String? = nil, within bounds: Range<Int> = 0..<Int.max)
        -> Flip?
    {
        var ranges: [(name: String, range: Range<Int>)] = []
        var total = 0
        for key in names.keys.sorted() where name == nil || name == key {
            guard let file = names[key].flatMap({ contents[$0] }) else { continue }
            let durable = file.durableBytes
            let range = (part == .durable ? 0..<durable : durable..<file.bytes.count).clamped(to: bounds)
            guard !range.isEmpty else { continue }
            ranges.append((key, range))
            total += range.count
        }
        guard total > 0 else { return nil }
        var position = Int(random.next() % UInt64(total))
        let bit = Int(random.next() & 7)
        for (key, range) in ranges {
            if position < range.count, let number = names[key] {
                contents[number]?.bytes[range.lowerBound + position] ^= 1 << UInt8(bit)
                counters.damagedFiles += 1
                return Flip(file: key, offset: range.lowerBound + position, bit: bit)
            }
            position -= range.count
        }
        return nil
    }

    /// Flips a bit wherever the durable part of a file contains `pattern`, and returns the number of flipped bits.
    package func flipBits(inEachOccurrenceOf pattern: [UInt8], inFileNamed name: String) -> Int {
        guard let number = names[name], let file = contents[number] else { return 0 }
        let durable = file.bytes.prefix(file.durableBytes)
        let offsets = durable.indices.filter { durable[$0] == pattern.first && durable[$0...].starts(with: pattern) }
        for offset in offsets { contents[number]?.bytes[offset] ^= 1 }
        counters.damagedFiles += min(1, offsets.count)
        return offsets.count
    }

    package enum Damage: Sendable, CaseIterable {
        case bitFlip
        /// The file loses its end, or all its contents.
        case truncation
        /// Up to 4,096 consecutive bytes become zeros.
        case zeroedBlock
        case removal
    }

    /// Damages the durable part of a file. Returns a description, or nil if the file has no durable bytes.
    @discardableResult
    package func damageFile(named name: String, with damage: Damage) -> String? {
        guard let number = names[name], let length = contents[number]?.durableBytes, length > 0 else { return nil }
        let offset = random.next() & 7 == 0 ? 0 : Int(random.next() % UInt64(length))
        counters.damagedFiles += 1
        switch damage {
        case .bitFlip:
            contents[number]?.bytes[offset] ^= 1 << UInt8(random.next() & 7)
            return "a bit of byte \(offset) of \(name) flips"
        case .truncation:
            contents[number] = File(bytes: Array(contents[number]?.bytes.prefix(offset) ?? []))
            return "\(name) is truncated from \(length) to \(offset) bytes"
        case .zeroedBlock:
            let range = offset..<min(length, offset + random.drawLogUniform(in: 1...4096))
            contents[number]?.bytes.replaceSubrange(range, with: repeatElement(0, count: range.count))
            return "bytes \(range) of \(name) become zeros"
        case .removal:
            (names[name], durableNames[name]) = (nil, nil)
            return "\(name) is removed"
        }
    }

    /// Erases all files.
    package func wipe() {
        contents = [:]
        names = [:]
        durableNames = [:]
        nameChanges = []
        counters.wipes += 1
    }

    /// Adds hard links to a new file. Unlike separate files, many links do not slow down later writes.
    package func addLinks(named links: [String], toFileWith bytes: [UInt8]) {
        lastFile += 1
        contents[lastFile] = File(bytes: bytes)
        for name in links { (names[name], durableNames[name]) = (lastFile, lastFile) }
    }

    /// The complete contents of the disk at one point in time.
    package struct Snapshot {
        fileprivate let contents: [Int: File]
        fileprivate let names: [String: Int]
        fileprivate let lastFile: Int
    }

    package func snapshot() -> Snapshot { Snapshot(contents: contents, names: names, lastFile: lastFile) }

    /// Reverts the disk to a snapshot, as when an operator restores a disk backup.
    package func restore(_ snapshot: Snapshot) {
        contents = snapshot.contents
        names = snapshot.names
        durableNames = names
        nameChanges = []
        lastFile = max(lastFile, snapshot.lastFile)
        counters.wipes += 1
    }

    /// Simulates a power loss, which discards some or all unsynced changes.
    func losePower() {
        loseUnsyncedDirectoryEntries()
        for number in contents.keys.sorted() { loseUnsyncedWrites(ofFileNumber: number) }
    }

    private func loseUnsyncedDirectoryEntries() {
        guard !nameChanges.isEmpty else { return }
        counters.unsyncedNames += nameChanges.count
        let isOrdered = random.next() & 3 != 0
        let prefix = Int(random.next() % UInt64(nameChanges.count + 1))
        names = durableNames
        for (index, change) in nameChanges.enumerated() {
            let isKept = isOrdered ? index < prefix : random.next() & 1 == 0
            guard isKept else {
                counters.lostNames += 1
                continue
            }
            switch change {
            case .create(let name, let number): names[name] = number
            case .rename(let old, let new): if let number = names.removeValue(forKey: old) { names[new] = number }
            case .remove(let name): names[name] = nil
            }
        }
        nameChanges = []
        durableNames = names
        removeUnlinkedFiles()
    }

    private func loseUnsyncedWrites(ofFileNumber number: Int) {
        guard var file = contents[number], !file.changes.isEmpty else { return }
        let kept = Int(random.next() % UInt64(file.changes.count + 1))
        counters.lostWrites += file.changes.count - kept
        for (index, change) in file.changes.enumerated().reversed() where index >= kept {
            switch change {
            case .truncate(let tail): file.bytes += tail
            case .append(let count):
                let written = Array(file.bytes.suffix(count))
                file.bytes.removeLast(count)
                if index == kept { file.bytes += drawTornWrite(written) }
            }
        }
        file.changes = []
        file.isPoisoned = false
        contents[number] = file
    }

    /// Returns the bytes that remain of a write that a power loss interrupted.
    private func drawTornWrite(_ written: [UInt8]) -> [UInt8] {
        let reached = Int(random.next() % UInt64(written.count + 1))
        guard reached > 0 else { return [] }
        counters.tornWrites += 1
        var part = Array(written[..<reached])
        switch random.next() & 3 {
        case 0:
            // The new file length reached the disk, but some of the data did not.
            let end = reached + Int(random.next() % UInt64(written.count - reached + 1))
            part += [UInt8](repeating: 0, count: end - reached)
        case 1:
            // Sectors are written in any order, so some sectors are missing.
            for sector in stride(from: 0, to: part.count, by: 512) where random.next() & 3 == 0 {
                for index in sector..<min(sector + 512, part.count) { part[index] = 0 }
            }
        default: break
        }
        return part
    }

    /// Deletes the files that no directory entry refers to, unless a power loss could restore such an entry.
    private func removeUnlinkedFiles() {
        var named = Set(names.values).union(durableNames.values)
        for case .create(_, let number) in nameChanges { named.insert(number) }
        contents = contents.filter { named.contains($0.key) }
    }

    // MARK: File operations

    /// Returns a random duration for an operation.
    func drawLatency(_ operation: FileOperation) -> Duration {
        let base: Duration =
            switch operation {
            case .sync, .syncDirectory: settings.syncLatency
            case .create, .append, .truncate, .pad, .rewrite, .rename, .link, .remove, .unlink:
                settings.syncLatency / 10
            }
        return base + random.drawExponential(mean: settings.jitter)
    }

    func apply(_ operation: FileOperation) throws(SystemError) {
        counters.operations += 1
        if let (countdown, code) = failure {
            failure = countdown > 0 ? (countdown - 1, code) : nil
            if countdown <= 0 { try fail(operation, errorCode: code) }
        }
        switch operation {
        case .create(let name, let reserving):
            guard names[name] == nil else { throw SystemError(operation: "create \(name)", code: EEXIST) }
            guard usedBytes + reserving <= settings.capacity, !settings.filesThatDoNotFit.contains(name) else {
                throw diskFullError(operation: "create \(name)")
            }
            lastFile += 1
            contents[lastFile] = File(reserved: reserving)
            names[name] = lastFile
            nameChanges.append(.create(name, lastFile))
        case .append(let name, let bytes):
            let number = try fileNumber(ofFileNamed: name, forOperation: "write")
            let length = contents[number]?.bytes.count ?? 0
            // The temporary file that is used to replace a file atomically has reserved disk space, which a write can
            // use even if the disk is full.
            let kept = name.hasSuffix(DurableFile.temporarySuffix) ? DurableFile.reservedBytes : 0
            let reservedSpace = max(max(contents[number]?.reserved ?? 0, kept) - length, 0)
            let left = max(settings.capacity - usedBytes, 0)
            let allowed = left >= bytes.count ? left : reservedSpace + left
            append(bytes.prefix(allowed), toFileNumber: number)
            if allowed < bytes.count { throw diskFullError(operation: "write \(name)") }
        case .pad(let name, _):
            let number = try fileNumber(ofFileNamed: name, forOperation: "pad")
            contents[number]?.isPadded = true
        case .truncate(let name, let length):
            let number = try fileNumber(ofFileNamed: name, forOperation: "truncate")
            if contents[number]?.isPadded == true {
                // Turn the zero padding into real file bytes, up to the new length. If a partial write lacked only
                // trailing zeros, the padding made it appear complete, so the truncation must keep those zeros.
                let missing = length - (contents[number]?.bytes.count ?? 0)
                append(Self.padding.prefix(max(missing, 0)), toFileNumber: number)
                // Record the removal of the padding as an unsynced truncation, so that a power loss can undo it like
                // any other truncation.
                contents[number]?.isPadded = false
                contents[number]?.changes.append(.truncate(tail: Self.padding))
            }
            guard let count = contents[number]?.bytes.count, length < count else { return }
            let tail = contents[number]?.bytes.suffix(count - length) ?? []
            contents[number]?.changes.append(.truncate(tail: Array(tail)))
            contents[number]?.bytes.removeLast(count - length)
            // Truncation releases the reserved space.
            contents[number]?.reserved = length
        case .rewrite(let name, let offset):
            let number = try fileNumber(ofFileNamed: name, forOperation: "write")
            if let file = contents[number], offset <= file.durableBytes { contents[number]?.isPoisoned = false }
        case .sync(let name):
            counters.syncs += 1
            let number = try fileNumber(ofFileNamed: name, forOperation: "sync")
            if contents[number]?.isPoisoned == false { contents[number]?.changes = [] }
        case .rename(let old, let new):
            let number = try fileNumber(ofFileNamed: old, forOperation: "rename")
            names[old] = nil
            names[new] = number
            nameChanges.append(.rename(old, new))
            renameObserver(new, contents[number]?.bytes ?? [])
        case .link(let old, let new):
            let number = try fileNumber(ofFileNamed: old, forOperation: "link")
            guard settings.supportsLinks else { throw SystemError(operation: "link \(old)", code: EPERM) }
            guard names[new] == nil else { throw SystemError(operation: "link \(new)", code: EEXIST) }
            names[new] = number
            nameChanges.append(.create(new, number))
        case .remove(let name), .unlink(let name, _):
            _ = try fileNumber(ofFileNamed: name, forOperation: "remove")
            names[name] = nil
            nameChanges.append(.remove(name))
        case .syncDirectory:
            counters.syncs += 1
            nameChanges = []
            durableNames = names
            removeUnlinkedFiles()
        }
    }

    private func append(_ bytes: ArraySlice<UInt8>, toFileNumber number: Int) {
        guard !bytes.isEmpty else { return }
        counters.bytes += bytes.count
        contents[number]?.bytes += bytes
        contents[number]?.changes.append(.append(count: bytes.count))
    }

    private func fileNumber(ofFileNamed name: String, forOperation operationName: String) throws(SystemError) -> Int {
        guard let number = names[name] else { throw SystemError(operation: "\(operationName) \(name)", code: ENOENT) }
        return number
    }

    private func diskFullError(operation operationDescription: String) -> SystemError {
        counters.diskFullErrors += 1
        return SystemError(operation: operationDescription, code: ENOSPC)
    }

    /// Fails an operation with `code`. A failed write may still write a prefix, and a failed sync may leave pages that
    /// no later sync writes.
    private func fail(_ operation: FileOperation, errorCode code: Int32) throws(SystemError) {
        counters.errors += 1
        switch operation {
        case .append(let name, let bytes):
            if let number = names[name] {
                append(bytes.prefix(Int(random.next() % UInt64(bytes.count + 1))), toFileNumber: number)
            }
        case .sync(let name):
            if settings.failedSyncsPoison, let number = names[name] { contents[number]?.isPoisoned = true }
        case .create, .truncate, .pad, .rewrite, .rename, .link, .remove, .unlink, .syncDirectory: break
        }
        throw SystemError(operation: operation.shortDescription, code: code)
    }

    /// Applies an operation that a process exit interrupted. A write may be applied in part; any other operation is
    /// applied fully or not at all.
    func applyInterruptedOperation(_ operation: FileOperation) {
        switch operation {
        case .append(let name, let bytes):
            guard let number = names[name] else { return }
            let reservedSpace = max((contents[number]?.reserved ?? 0) - (contents[number]?.bytes.count ?? 0), 0)
            let allowed = min(reservedSpace + max(settings.capacity - usedBytes, 0), bytes.count)
            append(bytes.prefix(Int(random.next() % UInt64(allowed + 1))), toFileNumber: number)
        case .create, .truncate, .pad, .rewrite, .sync, .rename, .link, .remove, .unlink, .syncDirectory:
            // Dropped: no process is left to receive the I/O error.
            if random.next() & 1 == 0 { try? apply(operation) }
        }
    }

    /// Returns the operations that replace a small file atomically through a temporary file, as `DurableFile` does. If
    /// the operations fail, the caller must call `removeTemporaryFile`.
    func operationsToReplaceFile(named name: String, with bytes: [UInt8]) -> [FileOperation] {
        let temporary = name + DurableFile.temporarySuffix
        var operations: [FileOperation] = []
        operations.append(names[temporary] == nil ? .create(temporary, reserving: 0) : .truncate(temporary, to: 0))
        return operations + [.append(temporary, bytes), .sync(temporary), .rename(temporary, to: name), .syncDirectory]
    }

    func removeTemporaryFile(forFileNamed name: String) {
        let temporary = name + DurableFile.temporarySuffix
        // Dropped: a failed removal is safe, because the next replacement truncates the leftover file.
        if names[temporary] != nil { try? apply(.remove(temporary)) }
    }

    // MARK: Inspection

    /// The names and lengths of the files as a process sees them, sorted by name.
    package var files: [(name: String, bytes: Int)] {
        names.sorted { $0.key < $1.key }.map { ($0.key, contents[$0.value]?.bytes.count ?? 0) }
    }

    package func contents(ofFileNamed name: String) -> [UInt8]? {
        names[name].flatMap { contents[$0] }.map { $0.isPadded ? $0.bytes + Self.padding : $0.bytes }
    }

    /// Returns the length of the file's prefix that survives any power loss, or 0 if the file does not exist.
    package func durableByteCount(ofFileNamed name: String) -> Int {
        names[name].flatMap { contents[$0]?.durableBytes } ?? 0
    }

    /// The space in use, including reserved space.
    package var usedBytes: Int { contents.values.reduce(0) { $0 + max($1.bytes.count, $1.reserved) } }
}

extension FileOperation {
    /// The kind of operation and the file name, for error messages.
    var shortDescription: String {
        switch self {
        case .create(let name, _): "create \(name)"
        case .append(let name, _): "write \(name)"
        case .pad(let name, _): "pad \(name)"
        case .truncate(let name, _): "truncate \(name)"
        case .rewrite(let name, _): "write \(name) again"
        case .sync(let name): "sync \(name)"
        case .rename(let name, _): "rename \(name)"
        case .link(let name, _): "link \(name)"
        case .remove(let name), .unlink(let name, _): "remove \(name)"
        case .syncDirectory: "sync the folder"
        }
    }
}

package struct DiskSettings: Hashable, Sendable {
    /// The base duration of a sync. Other operations take a tenth of this time.
    package var syncLatency = Duration.microseconds(200)
    /// The mean of the exponentially distributed extra delay of each operation. A slow disk has about 100 ms.
    package var jitter = Duration.microseconds(100)
    /// The files whose creation fails with ENOSPC at any capacity, as if only they had no reserved space.
    package var filesThatDoNotFit: Set<String> = []
    /// The disk size in bytes, beyond which writes fail with ENOSPC. Set this to `usedBytes` to simulate a full disk.
    package var capacity = Int.max
    /// Whether the kernel treats a file's unsynced pages as written after a failed sync. Later syncs then succeed
    /// without writing those pages.
    package var failedSyncsPoison = true
    /// Whether the file system has hard links.
    package var supportsLinks = true
    package init() {}
}

/// Counts of a disk's operations and faults, for reports.
package struct DiskCounters: Hashable, Sendable {
    package internal(set) var operations = 0
    package internal(set) var syncs = 0
    package internal(set) var bytes = 0
    package internal(set) var diskFullErrors = 0
    package internal(set) var errors = 0
    package internal(set) var damagedFiles = 0
    package internal(set) var wipes = 0
    /// The number of unsynced writes that power losses discarded. `tornWrites`, `unsyncedNames` and `lostNames` count
    /// the other effects of power losses.
    package internal(set) var lostWrites = 0
    package internal(set) var tornWrites = 0
    package internal(set) var unsyncedNames = 0
    package internal(set) var lostNames = 0
}
