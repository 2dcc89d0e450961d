import ApusEventLoop
import ApusJournal
import ApusPrimitives
import Glibc

/// One process's access to its machine's `VirtualDisk`.
///
/// Operations take virtual time, and take effect when that time has passed. If the process is killed, a prefix of the
/// operations in progress takes effect, and their completions fail without visible effects.
///
/// `@unchecked`: used only on the simulation thread.
final class VirtualVolume: Volume, @unchecked Sendable {
    private struct Batch {
        let number: UInt64
        var progress = Progress()
        let operations: [FileOperation]
        let completion: (Result<Void, FileFailure>) -> Void
    }

    /// The completion time of each operation in a sequence, and whether the operations have been applied.
    private struct Progress {
        var ends: [Instant] = []
        var isApplied = false
    }

    private struct Replacing {
        /// The operations of the replacement in progress.
        var operations: [FileOperation]
        var completions: [(Result<Void, SystemError>) -> Void]
        var number: UInt64
        var progress: Progress
        var next: (bytes: [UInt8], completions: [(Result<Void, SystemError>) -> Void])?
    }

    /// The maximum number of calls that may wait to replace one file, as in `DiskVolume`.
    static let maxWaiters = 4096

    private let disk: VirtualDisk
    private let process: VirtualProcess
    private var batches: [Batch] = []
    /// The atomic file replacements in progress, by file name. Iterated only in sorted order, so that runs are
    /// deterministic.
    private var replacing: [String: Replacing] = [:]
    /// The completions of the reads in progress, by request number.
    private var loads: [UInt64: (Result<[UInt8]?, SystemError>) -> Void] = [:]
    private var lastNumber: UInt64 = 0
    private var isDetached = false

    init(_ disk: VirtualDisk, process: VirtualProcess) {
        self.disk = disk
        self.process = process
    }

    // MARK: Blocking operations

    func listFileNames() throws(SystemError) -> [String] { disk.files.map(\.name) }

    func read(_ name: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        guard let bytes = disk.contents(ofFileNamed: name) else { return nil }
        guard bytes.count <= limit else { throw SystemError(operation: "read \(name)", code: EFBIG) }
        return bytes
    }

    func performBlocking(_ operations: [FileOperation]) throws(SystemError) {
        for operation in operations { try disk.apply(operation) }
    }

    func replaceBlocking(_ name: String, with bytes: [UInt8]) throws(SystemError) {
        do throws(SystemError) {
            for operation in disk.operationsToReplaceFile(named: name, with: bytes) { try disk.apply(operation) }
        } catch {
            disk.removeTemporaryFile(forFileNamed: name)
            throw error
        }
    }

    /// Removes the files, because a virtual disk has no subdirectories and no node reads one.
    func moveFiles(_ fileNames: [String], toNewSubdirectory name: String) throws(SystemError) -> String {
        try performBlocking(fileNames.map { .remove($0) } + [.syncDirectory])
        return name
    }

    // MARK: Asynchronous operations

    func perform(
        _ operations: [FileOperation], completion: @escaping (Result<Void, FileFailure>) -> Void
    ) {
        guard !isDetached else {
            return process.enqueueOnSimulationThread {
                completion(.failure(FileFailure(index: 0, error: Self.detachedError)))
            }
        }
        lastNumber += 1
        batches.append(Batch(number: lastNumber, operations: operations, completion: completion))
        if batches.count == 1 { startNextBatch() }
    }

    /// Schedules the first queued batch, which is applied when its latency has passed.
    private func startNextBatch() {
        guard let batch = batches.first else { return }
        batches[0].progress = drawCompletionTimes(of: batch.operations)
        scheduleCompletion(
            at: batches[0].progress.ends.last ?? process.timeline.now,
            detail: Self.traceHash(of: batch.operations)
        ) { [self] in
            guard !isDetached, batches.first?.number == batch.number else { return }
            let result = applyOperations(batch.operations)
            batches[0].progress.isApplied = true
            process.deliverInput(.disk) { [self] in
                guard !isDetached else { return }
                batches.removeFirst()
                startNextBatch()
                batch.completion(result)
            }
        }
    }

    private func scheduleCompletion(
        isRead: Bool = false, at time: Instant, detail: UInt64, _ finish: @escaping () -> Void
    ) {
        // The event belongs to no process, because the kernel finishes started I/O even if the process is paused.
        process.timeline.schedule(.disk, for: nil, node: process.index, at: time, detail: detail) { [disk] in
            disk.stall.finishWhenResponsive(isRead: isRead, finish)
        }
    }

    private func drawCompletionTimes(of operations: [FileOperation]) -> Progress {
        var at = process.timeline.now
        return Progress(
            ends: operations.map { operation in
                at = at + disk.drawLatency(operation)
                return at
            })
    }

    private func applyOperations(_ operations: [FileOperation]) -> Result<Void, FileFailure> {
        for (index, operation) in operations.enumerated() {
            do throws(SystemError) { try disk.apply(operation) } catch {
                return .failure(FileFailure(index: index, error: error))
            }
        }
        return .success(())
    }

    func replace(
        _ name: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void
    ) {
        guard !isDetached else { return process.enqueueOnSimulationThread { completion(.failure(Self.detachedError)) } }
        guard var file = replacing[name] else {
            return startReplacingFile(named: name, with: bytes, completions: [completion])
        }
        var completions = file.next?.completions ?? []
        guard completions.count < Self.maxWaiters else {
            return process.enqueueOnSimulationThread {
                completion(.failure(SystemError(operation: "write \(name)", code: EBUSY)))
            }
        }
        completions.append(completion)
        file.next = (bytes, completions)
        replacing[name] = file
    }

    func readRange(
        of name: String, from offset: Int, count: Int,
        completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) {
        guard !isDetached else { return process.enqueueOnSimulationThread { completion(.failure(Self.detachedError)) } }
        lastNumber += 1
        let number = lastNumber
        loads[number] = completion
        scheduleCompletion(
            isRead: true, at: process.timeline.now + disk.drawLatency(.sync(name)),
            detail: UInt64(count)
        ) { [self] in
            guard !isDetached else { return }
            let bytes = disk.contents(ofFileNamed: name).map { Array($0.dropFirst(offset).prefix(count)) }
            process.deliverInput(.disk) { [self] in loads.removeValue(forKey: number)?(.success(bytes)) }
        }
    }

    func fetchFreeBytes(completion: @escaping (Int?) -> Void) {
        process.enqueueOnSimulationThread { [disk] in completion(max(0, disk.settings.capacity - disk.usedBytes)) }
    }

    private func startReplacingFile(
        named name: String, with bytes: [UInt8], completions: [(Result<Void, SystemError>) -> Void]
    ) {
        lastNumber += 1
        let number = lastNumber
        let operations = disk.operationsToReplaceFile(named: name, with: bytes)
        let progress = drawCompletionTimes(of: operations)
        replacing[name] = Replacing(
            operations: operations, completions: completions, number: number, progress: progress)
        scheduleCompletion(
            at: progress.ends.last ?? process.timeline.now,
            detail: Self.traceHash(of: operations)
        ) { [self] in
            guard !isDetached, replacing[name]?.number == number else { return }
            let result = applyOperations(operations).mapError(\.error)
            if case .failure = result { disk.removeTemporaryFile(forFileNamed: name) }
            replacing[name]?.progress.isApplied = true
            process.deliverInput(.disk) { [self] in
                guard !isDetached else { return }
                let next = replacing.removeValue(forKey: name)?.next
                if let next { startReplacingFile(named: name, with: next.bytes, completions: next.completions) }
                for completion in completions { completion(result) }
            }
        }
    }

    /// Returns a hash of the operations' kinds and lengths, for the trace.
    private static func traceHash(of operations: [FileOperation]) -> UInt64 {
        operations.reduce(UInt64(operations.count)) { digest, operation in
            switch operation {
            case .append(_, let bytes): digest &* 31 &+ UInt64(bytes.count)
            case .truncate(_, let length): digest &* 37 &+ UInt64(length)
            case .create, .pad, .rewrite, .sync, .rename, .link, .remove, .unlink, .syncDirectory: digest &* 41
            }
        } & 0xFFFF_FFFF
    }

    // MARK: Process exit

    private static let detachedError = SystemError(
        operation: "use the disk of a process that has died", code: ESHUTDOWN)

    /// Handles the exit of the process: applies a prefix of the operations in progress, and fails all pending
    /// completions.
    func interruptPendingOperations(using random: inout SeededGenerator) {
        guard !isDetached else { return }
        isDetached = true
        let names = replacing.keys.sorted()
        if let batch = batches.first {
            applyRandomPrefix(of: batch.operations, progress: batch.progress, using: &random)
        }
        for name in names {
            if let file = replacing[name] {
                applyRandomPrefix(of: file.operations, progress: file.progress, using: &random)
            }
        }
        for batch in batches {
            process.enqueueOnSimulationThread {
                batch.completion(.failure(FileFailure(index: 0, error: Self.detachedError)))
            }
        }
        for name in names {
            guard let file = replacing[name] else { continue }
            for completion in file.completions + (file.next?.completions ?? []) {
                process.enqueueOnSimulationThread { completion(.failure(Self.detachedError)) }
            }
        }
        for (_, completion) in loads.sorted(by: { $0.key < $1.key }) {
            process.enqueueOnSimulationThread { completion(.failure(Self.detachedError)) }
        }
        batches = []
        replacing = [:]
        loads = [:]
    }

    /// Applies the first few of the operations that a process exit interrupted. Half of the time these are the
    /// operations that had time to finish. Otherwise their number is random, because a real disk may finish one
    /// operation long before the next.
    private func applyRandomPrefix(
        of operations: [FileOperation], progress: Progress, using random: inout SeededGenerator
    ) {
        guard !progress.isApplied else { return }
        let now = process.timeline.now
        let whole =
            random.drawBool(probability: 0.5)
            ? progress.ends.count { $0 <= now } : Int(random.next() % UInt64(operations.count + 1))
        for (index, operation) in operations.enumerated().prefix(whole + 1) {
            if index == whole { return disk.applyInterruptedOperation(operation) }
            // An error stops the remaining operations.
            // Dropped: no process is left to receive the I/O error.
            guard (try? disk.apply(operation)) != nil else { return }
        }
    }
}
