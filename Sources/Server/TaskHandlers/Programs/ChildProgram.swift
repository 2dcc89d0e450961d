import ApusCChild
import ApusEventLoop
import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Synchronization

/// One run of a program, from its start to its end, on a thread of its own: the program ends with it, and so with the node.
///
/// As many run at a time as this process has files for. Others wait: one that fails for that would cost its task an attempt.
struct ChildProgram: Sendable {
    let path: String
    let arguments: [String]
    let environment: [String: String]
    /// In which it works.
    let directory: String
    /// On its standard input.
    let input: [UInt8]
    /// That it may write to its standard output.
    var outputBytes = Limits.resultBytes
    /// For its standard error, which is cut while it runs: of half a secret nothing would be found afterwards.
    var mask = SecretMask()
    /// Called for each line that it writes to descriptor 3.
    let onLine: @Sendable ([UInt8]) -> Void

    private static let runSlots = DispatchSemaphore(value: max(1, OpenFileLimit.current.maxPrograms))
    /// Held while a program has both ends of its pipes: of all that begin at a time, one has so many files.
    private static let spawnLock = Mutex(())

    struct Termination {
        /// Of `waitpid`.
        var status: Int32
        var output: [UInt8]
        /// The last of what it has written to standard error.
        var standardError: [UInt8]
    }

    /// Both ends of a pipe.
    private struct Pipe {
        let reading: Descriptor
        let writing: Descriptor

        init() throws(HandlerError) {
            var ends: [Int32] = [-1, -1]
            let isMade = child_pipe(&ends) == 0
            reading = try Descriptor(isMade ? ends[0] : -1, "create", "a pipe")
            writing = try Descriptor(ends[1], "create", "a pipe")
        }
    }

    /// A pipe's end that this process has.
    private struct Channel {
        var descriptor: Descriptor?
        var bytes: [UInt8] = []

        init(_ descriptor: Descriptor) {
            self.descriptor = descriptor
            _ = fcntl(descriptor.number, F_SETFL, O_NONBLOCK)
        }

        /// - Returns: false: there is nothing more now.
        mutating func read() -> Bool {
            guard let number = descriptor?.number else { return false }
            var chunk = [UInt8](repeating: 0, count: 1 << 16)
            let count = chunk.withUnsafeMutableBytes { Foundation.read(number, $0.baseAddress, $0.count) }
            if count > 0 { bytes += chunk[..<count] }
            if count == 0 || count < 0 && errno != EAGAIN && errno != EINTR { descriptor = nil }
            return count > 0
        }
    }

    /// The program may take hours: the threads on which others compute are few. Told to end when the Swift task is cancelled.
    func run() async throws -> Termination {
        let flag = CancellationFlag()
        return try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { continuation in
                Thread.detachNewThread {
                    // A program need not read all that it is given.
                    var signals = sigset_t()
                    sigaddset(&signals, SIGPIPE)
                    pthread_sigmask(SIG_BLOCK, &signals, nil)
                    continuation.resume(with: Result { try run(until: flag) })
                }
            }
        } onCancel: {
            flag.cancel()
        }
    }

    /// Returns when the program has ended, and all that it has started in its process group.
    private func run(until flag: CancellationFlag) throws -> Termination {
        while Self.runSlots.wait(timeout: .now() + HandlerLimits.programCancellationPollSeconds) == .timedOut {
            try flag.throwIfCancelled()
        }
        defer { Self.runSlots.signal() }
        var monitor = try spawnWithRetry(flag)
        return try monitor.waitForExit(of: self)
    }

    private func spawnWithRetry(_ flag: CancellationFlag) throws -> ProcessMonitor {
        // Its writer may be done in a moment. So may another program that starts just now, with a copy of the writer's descriptor.
        let deadline = ContinuousClock.now + HandlerLimits.programBusyTimeout
        while true {
            if let monitor = try Self.spawnLock.withLock({ _ in try spawn(flag, mayWait: .now < deadline) }) {
                return monitor
            }
            usleep(10_000)
            try flag.throwIfCancelled()
        }
    }

    /// Of the pipes only our ends are left when this returns: the program sees the end of its input.
    ///
    /// - Returns: nil: somebody still writes to the program's file.
    private func spawn(_ flag: CancellationFlag, mayWait: Bool) throws -> ProcessMonitor? {
        let (input, output, standardError, lines) = (try Pipe(), try Pipe(), try Pipe(), try Pipe())
        var argumentPointers = ([path] + arguments).map { strdup($0) } + [nil]
        var variables = environment.sorted { $0.key < $1.key }.map { strdup("\($0.key)=\($0.value)") } + [nil]
        defer { for pointer in argumentPointers + variables { free(pointer) } }
        let descriptors = [
            input.reading.number, output.writing.number, standardError.writing.number, lines.writing.number,
        ]
        let child = child_start(path, &argumentPointers, &variables, directory, descriptors, false)
        if child < 0, errno == ETXTBSY, mayWait { return nil }
        guard child > 0 else { throw Descriptor.errnoError("start", path) }
        ProgramGroups.shared.add(child)
        return ProcessMonitor(
            child: child, flag: flag, input: Channel(input.writing), output: Channel(output.reading),
            standardError: Channel(standardError.reading), lines: Channel(lines.reading))
    }

    private struct ProcessMonitor {
        let child: pid_t
        let flag: CancellationFlag
        var input: Channel
        var output: Channel
        var standardError: Channel
        var lines: Channel
        /// When it was told to end.
        var terminationRequestedAt: ContinuousClock.Instant?

        mutating func waitForExit(of program: ChildProgram) throws -> Termination {
            var remainingInput = program.input[...]
            var status: Int32?
            defer { if status == nil { _ = killGroupAndReap() } }
            while !child_has_ended(child) {
                if flag.isCancelled { terminate() }
                pollPipes(hasInput: !remainingInput.isEmpty)
                writeInput(&remainingInput)
                try readPipes(program)
            }
            // What it has started holds up nobody: it is ended, and what is there by now is read.
            let end = killGroupAndReap()
            status = end
            while try readPipes(program) {}
            if !lines.bytes.isEmpty { program.onLine(lines.bytes) }
            return Termination(
                status: end, output: output.bytes, standardError: program.mask.applied(to: standardError.bytes))
        }

        private func killGroupAndReap() -> Int32 {
            ProgramGroups.shared.remove(child)
            return child_end(child)
        }

        private mutating func terminate() {
            guard let terminationRequestedAt else {
                terminationRequestedAt = .now
                kill(-child, SIGTERM)
                return
            }
            if .now - terminationRequestedAt > HandlerLimits.programGracePeriod { kill(-child, SIGKILL) }
        }

        /// Its end shows as the end of its pipes, or, if others hold those, a moment later.
        private func pollPipes(hasInput: Bool) {
            func entry(_ channel: Channel, _ events: Int32) -> pollfd {
                pollfd(fd: channel.descriptor?.number ?? -1, events: Int16(events), revents: 0)
            }
            var entries = [
                entry(output, POLLIN), entry(standardError, POLLIN), entry(lines, POLLIN),
                entry(input, hasInput ? POLLOUT : 0),
            ]
            poll(&entries, nfds_t(entries.count), 20)
        }

        private mutating func writeInput(_ remainingInput: inout ArraySlice<UInt8>) {
            guard let number = input.descriptor?.number else { return }
            let count = remainingInput.withUnsafeBytes { Foundation.write(number, $0.baseAddress, $0.count) }
            if count > 0 { remainingInput = remainingInput.dropFirst(count) }
            // It need not read what it is given.
            if remainingInput.isEmpty || count < 0 && errno != EAGAIN && errno != EINTR { input.descriptor = nil }
        }

        /// - Returns: false: there is nothing more now.
        @discardableResult
        private mutating func readPipes(_ program: ChildProgram) throws -> Bool {
            let didRead = [output.read(), standardError.read(), lines.read()].contains(true)
            guard output.bytes.count <= program.outputBytes else {
                throw HandlerError(
                    type: "result_too_large",
                    message: "the program's output exceeds the limit of \(program.outputBytes) bytes",
                    isRetryable: false)
            }
            let kept = max(Limits.errorBytes, program.mask.longestBytes)
            if standardError.bytes.count > 2 * kept {
                standardError.bytes = Array(program.mask.applied(to: standardError.bytes).suffix(kept))
            }
            while let end = lines.bytes.firstIndex(of: UInt8(ascii: "\n")) {
                program.onLine(Array(lines.bytes[..<end]))
                lines.bytes.removeSubrange(...end)
            }
            guard lines.bytes.count <= HandlerLimits.programLineBytes else {
                throw HandlerError(
                    type: "line_too_long",
                    message: """
                        a line written to file descriptor 3 exceeds the limit of \
                        \(HandlerLimits.programLineBytes) bytes
                        """,
                    isRetryable: false)
            }
            return didRead
        }
    }
}
