import ApusEventLoop
import ApusJournal
import ApusPrimitives
import Glibc

/// An in-memory disk that tracks which bytes are synced, and injects scripted faults.
///
/// `@unchecked`: only used by one test, on one thread.
final class MemoryVolume: Volume, @unchecked Sendable {
    /// A file's content and sync state. Its name is stored in the directory (`files`).
    final class File {
        var content: [UInt8] = []
        var synced: [UInt8] = []
        /// Bytes allocated to the file, even if its content is shorter.
        var reserved = 0
        /// The bytes that a failed sync did not write. The kernel treats them as clean, so no later sync writes them.
        var lostRange = 0..<0
        var usedBytes: Int { max(reserved, content.count) }
    }

    enum Fault: Hashable {
        /// The machine crashes before the operation, or after the operation but before its completion runs.
        case crashBefore, crashAfter
        /// The operation fails with the error code. A failed append still writes the first `keeping` bytes.
        case error(Int32, keeping: Int)
    }

    /// Faults to inject, by operation number. Each fault is removed when it fires.
    var faults: [Int: Fault] = [:]
    /// Returns an error code to inject, or nil. Called for each operation that has no entry in `faults`.
    var errorInjector: (Int, FileOperation) -> Int32? = { _, _ in nil }
    /// The maximum total size of all files, in bytes.
    var capacity = Int.max
    /// Simulates a file system that cannot reserve space.
    var ignoresReservations = false

    private(set) var files: [String: File] = [:]
    /// The directory's entries as of its last sync.
    private var syncedFiles: [String: File] = [:]
    private(set) var log: [FileOperation] = []
    private(set) var isCrashed = false
    /// The number of operations whose completion has run.
    private(set) var completed = 0
    private let scheduler: VirtualScheduler

    init(_ scheduler: VirtualScheduler) { self.scheduler = scheduler }

    var usedBytes: Int { files.values.reduce(0) { $0 + $1.usedBytes } }

    // MARK: - Volume

    func listFileNames() throws(SystemError) -> [String] { files.keys.sorted() }

    func fetchFreeBytes(completion: @escaping (Int?) -> Void) { completion(capacity - usedBytes) }

    func read(_ name: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        guard let content = files[name]?.content else { return nil }
        guard content.count <= limit else { throw SystemError(operation: "read \(name)", code: EFBIG) }
        return content
    }

    func performBlocking(_ operations: [FileOperation]) throws(SystemError) {
        for operation in operations { try performWithFaults(operation) }
    }

    func perform(
        _ operations: [FileOperation], completion: @escaping (Result<Void, FileFailure>) -> Void
    ) {
        var result: Result<Void, FileFailure> = .success(())
        for (index, operation) in operations.enumerated() {
            do throws(SystemError) { try performWithFaults(operation) } catch {
                result = .failure(FileFailure(index: index, error: error))
                break
            }
        }
        guard !isCrashed else { return }  // No completion runs after a crash.
        let outcome = result
        scheduler.executeLater { [self] in
            completed += operations.count
            completion(outcome)
        }
    }

    func readRange(
        of name: String, from offset: Int, count: Int,
        completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) { preconditionFailure("The journal reads nothing while it runs.") }

    func replaceBlocking(_ name: String, with bytes: [UInt8]) throws(SystemError) {
        let file = File()
        file.content = bytes
        file.synced = bytes
        files[name] = file
        syncedFiles[name] = file
    }

    func moveFiles(_ fileNames: [String], toNewSubdirectory name: String) throws(SystemError) -> String {
        try performBlocking(fileNames.map { .remove($0) } + [.syncDirectory])
        return name
    }

    func replace(
        _ name: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void
    ) {
        guard !isCrashed else { return }
        scheduler.executeLater { [self] in
            completion(Result { () throws(SystemError) in try replaceBlocking(name, with: bytes) })
        }
    }

    // MARK: - Operations

    private func performWithFaults(_ operation: FileOperation) throws(SystemError) {
        guard !isCrashed else { throw SystemError(operation: operation.summary, code: ECANCELED) }
        let number = log.count
        let fault = faults.removeValue(forKey: number)
        if fault == .crashBefore {
            isCrashed = true
            throw SystemError(operation: operation.summary, code: ECANCELED)
        }
        log.append(operation)
        if case .error(let code, let kept) = fault {
            if case .append(let name, let bytes) = operation { files[name]?.content += bytes.prefix(kept) }
            if case .sync(let name) = operation { markUnsyncedBytesLost(name) }
            throw SystemError(operation: operation.summary, code: code)
        }
        if fault == nil, let code = errorInjector(number, operation) {
            if case .sync(let name) = operation { markUnsyncedBytesLost(name) }
            throw SystemError(operation: operation.summary, code: code)
        }
        try apply(operation)
        if fault == .crashAfter {
            isCrashed = true
            throw SystemError(operation: operation.summary, code: ECANCELED)
        }
    }

    private func markUnsyncedBytesLost(_ name: String) {
        guard let file = files[name], file.content.count > file.synced.count else { return }
        file.lostRange = (file.lostRange.isEmpty ? file.synced.count : file.lostRange.lowerBound)..<file.content.count
    }

    private func apply(_ operation: FileOperation) throws(SystemError) {
        func file(_ name: String) throws(SystemError) -> File {
            guard let file = files[name] else { throw SystemError(operation: operation.summary, code: ENOENT) }
            return file
        }
        switch operation {
        case .create(let name, let space):
            guard files[name] == nil else { throw SystemError(operation: operation.summary, code: EEXIST) }
            let space = ignoresReservations ? 0 : space
            guard usedBytes + space <= capacity else { throw SystemError(operation: operation.summary, code: ENOSPC) }
            let created = File()
            created.reserved = space
            files[name] = created
        case .append(let name, let bytes):
            let file = try file(name)
            let growth = max(0, file.content.count + bytes.count - file.usedBytes)
            let space = max(0, capacity - usedBytes)
            guard growth <= space else {
                file.content += bytes.prefix(bytes.count - (growth - space))
                throw SystemError(operation: "append to \(name)", code: ENOSPC)
            }
            file.content += bytes
        // Padding is ignored, as on a file system that does not benefit from it. `PaddingTests` covers real padding,
        // and the simulator injects its faults.
        case .pad: break
        case .truncate(let name, let length):
            let file = try file(name)
            guard length <= file.content.count else { throw SystemError(operation: operation.summary, code: EINVAL) }
            file.content.removeLast(file.content.count - length)
            file.reserved = 0
            file.lostRange = min(file.lostRange.lowerBound, length)..<min(file.lostRange.upperBound, length)
        case .rewrite(let name, let offset):
            let file = try file(name)
            file.lostRange = min(file.lostRange.lowerBound, offset)..<min(file.lostRange.upperBound, offset)
        case .sync(let name):
            let file = try file(name)
            file.synced = file.content
            for index in file.lostRange { file.synced[index] = 0 }
        case .rename(let name, let new):
            files[new] = try file(name)
            files[name] = nil
        case .link(let name, let new): files[new] = try file(name)
        case .remove(let name), .unlink(let name, _):
            _ = try file(name)
            files[name] = nil
        case .syncDirectory: syncedFiles = files
        }
    }

    // MARK: - Crash simulation

    /// The data that survives a crash.
    enum Survival: Hashable {
        /// All written data, still divided into synced and unsynced bytes: only the process crashed.
        case everything
        /// Only synced data.
        case synced
        /// Synced data and a random part of the unsynced data.
        case some(seed: UInt64)
        /// All data, except that the named file keeps only its first `bytes` bytes (or its synced bytes, if those are
        /// more).
        case prefix(of: String, bytes: Int)
    }

    /// Returns a new volume with the data of this one that survives a crash.
    func afterCrash(_ survival: Survival, _ scheduler: VirtualScheduler) -> MemoryVolume {
        let disk = MemoryVolume(scheduler)
        disk.capacity = capacity
        func add(_ name: String, _ content: [UInt8], reserved: Int) {
            let file = File()
            file.content = content
            file.synced = content
            file.reserved = reserved
            disk.files[name] = file
        }
        switch survival {
        case .everything:
            var copies: [ObjectIdentifier: File] = [:]
            func copy(_ file: File) -> File {
                if let copy = copies[ObjectIdentifier(file)] { return copy }
                let copy = File()
                copy.content = file.content
                copy.synced = file.synced
                copy.reserved = file.reserved
                copy.lostRange = file.lostRange
                copies[ObjectIdentifier(file)] = copy
                return copy
            }
            disk.files = files.mapValues(copy)
            disk.syncedFiles = syncedFiles.mapValues(copy)
            return disk
        case .synced: for (name, file) in syncedFiles { add(name, file.synced, reserved: file.reserved) }
        case .prefix(let torn, let bytes):
            for (name, file) in files {
                add(
                    name, name == torn ? Array(file.content.prefix(max(bytes, file.synced.count))) : file.content,
                    reserved: file.reserved)
            }
        case .some(let seed):
            var generator = SeededGenerator(seed: seed)
            for name in Set(files.keys).union(syncedFiles.keys).sorted() {
                let isUncertain = files[name] !== syncedFiles[name]
                let file = isUncertain && Bool.random(using: &generator) ? syncedFiles[name] : files[name]
                if let file { add(name, Self.partiallyWrittenContent(file, &generator), reserved: file.reserved) }
            }
        }
        disk.syncedFiles = disk.files
        return disk
    }

    /// Returns the synced content, followed by a random prefix of the unsynced content in which some blocks are zeroed.
    private static func partiallyWrittenContent(_ file: File, _ generator: inout SeededGenerator) -> [UInt8] {
        let common = zip(file.content, file.synced).prefix { $0 == $1 }.count
        // A file that was truncated without a sync may have either length after the crash.
        if common < file.synced.count { return Bool.random(using: &generator) ? file.synced : file.content }
        var content = Array(file.content.prefix(Int.random(in: common...file.content.count, using: &generator)))
        let block = [16, 64, 512].randomElement(using: &generator) ?? 16
        for start in stride(from: common, to: content.count, by: block)
        where UInt8.random(in: 0..<4, using: &generator) == 0 {
            for index in start..<min(start + block, content.count) { content[index] = 0 }
        }
        return content
    }

    // MARK: - Direct access for tests

    /// Sets a file's content durably.
    func setContent(_ name: String, _ content: [UInt8]) {
        let file = files[name] ?? File()
        file.content = content
        file.synced = content
        files[name] = file
        syncedFiles[name] = file
    }

    func delete(_ name: String) {
        files[name] = nil
        syncedFiles[name] = nil
    }

    var contents: [String: [UInt8]] { files.mapValues(\.content) }
}

extension FileOperation {
    /// A description without the appended bytes, which can be megabytes.
    fileprivate var summary: String {
        if case .append(let name, let bytes) = self { "append(\(name), \(bytes.count) bytes)" } else { "\(self)" }
    }
}
