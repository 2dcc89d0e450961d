import ApusCChild
import ApusEventLoop
import ApusPrimitives
import ApusTaskExecution
import Foundation
import Synchronization

/// Runs a child program on a dedicated thread. The kernel kills the program if that thread ends, and thus when the node
/// dies.
///
/// The open file limit bounds the number of concurrent programs. Further programs wait, because a failure to start
/// would cost the task an attempt.
struct ChildProgram: Sendable {
    let path: String
    let arguments: [String]
    let environment: [String: String]
    /// The program's working directory.
    let directory: String
    /// The bytes written to the program's standard input.
    let input: [UInt8]
    /// The maximum number of bytes that the program may write to standard output.
    var outputBytes = Limits.resultBytes
    /// The mask that redacts secrets in standard error. The mask is applied before the output is truncated, because a
    /// secret that was cut in two could not be recognized.
    var mask = SecretMask()
    /// Called for each line that the program writes to file descriptor 3.
    let onLine: @Sendable ([UInt8]) -> Void

    private static let runSlots = DispatchSemaphore(value: max(1, OpenFileLimit.current.maxPrograms))
    /// The lock that lets only one program be spawned at a time. This saves file descriptors, because a spawn briefly
    /// keeps both ends of each pipe open.
    private static let spawnLock = Mutex(())

    struct Termination {
        /// The status from `waitpid`.
        var status: Int32
        var output: [UInt8]
        /// The end of the program's standard error output.
        var standardError: [UInt8]
    }

    /// Both ends of a pipe.
    private struct Pipe {
        let reading: Descriptor
        let writing: Descriptor

        init() throws(HandlerError) {
            var ends: [Int32] = [-1, -1]
            let isMade = child_pipe(&ends) == 0
            reading = try Descriptor(isMade ? ends[0] : -1, action: "create", errorLocation: "a pipe")
            writing = try Descriptor(ends[1], action: "create", errorLocation: "a pipe")
        }
    }

    /// The non-blocking end of a pipe in this process, and the bytes read from it.
    private struct Channel {
        var descriptor: Descriptor?
        var bytes: [UInt8] = []

        init(_ descriptor: Descriptor) {
            self.descriptor = descriptor
            _ = fcntl(descriptor.number, F_SETFL, O_NONBLOCK)
        }

        /// Appends the bytes that are available in the pipe to `bytes`. Returns false if no bytes were available.
        mutating func readAvailableBytes() -> Bool {
            guard let number = descriptor?.number else { return false }
            var chunk = [UInt8](repeating: 0, count: 1 << 16)
            let count = chunk.withUnsafeMutableBytes { Foundation.read(number, $0.baseAddress, $0.count) }
            if count > 0 { bytes += chunk[..<count] }
            if count == 0 || count < 0 && errno != EAGAIN && errno != EINTR { descriptor = nil }
            return count > 0
        }
    }

    /// Runs the program to completion, and terminates it if the Swift task is cancelled. Uses a dedicated thread,
    /// because a program can run for hours and the shared pools are small.
    func run() async throws -> Termination {
        let flag = CancellationFlag()
        return try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { continuation in
                Thread.detachNewThread {
                    // Block SIGPIPE, because a program may exit without reading all of its input.
                    var signals = sigset_t()
                    sigaddset(&signals, SIGPIPE)
                    pthread_sigmask(SIG_BLOCK, &signals, nil)
                    continuation.resume(with: Result { try runBlocking(cancellationFlag: flag) })
                }
            }
        } onCancel: {
            flag.cancel()
        }
    }

    /// Runs the program on the calling thread, and returns once the program and its process group have ended.
    private func runBlocking(cancellationFlag flag: CancellationFlag) throws -> Termination {
        while Self.runSlots.wait(timeout: .now() + HandlerLimits.programCancellationPollSeconds) == .timedOut {
            try flag.throwIfCancelled()
        }
        defer { Self.runSlots.signal() }
        var monitor = try spawnWithRetry(cancellationFlag: flag)
        return try monitor.waitForExit(of: self)
    }

    private func spawnWithRetry(cancellationFlag flag: CancellationFlag) throws -> ProcessMonitor {
        // Retry while the executable is still open for writing (ETXTBSY), which is often temporary. The writer may be
        // about to finish, or another program that is being spawned may briefly hold a copy of the writer's file
        // descriptor.
        let deadline = ContinuousClock.now + HandlerLimits.programBusyTimeout
        while true {
            if let monitor = try Self.spawnLock.withLock({ _ in
                try spawn(cancellationFlag: flag, returnsNilIfBusy: .now < deadline)
            }) {
                return monitor
            }
            usleep(10_000)
            try flag.throwIfCancelled()
        }
    }

    /// Spawns the program. Then closes this process's copies of the pipe ends that belong to the program, so that the
    /// program can detect the end of its input.
    ///
    /// - Returns: Nil if `returnsNilIfBusy` is true and the executable is still open for writing (ETXTBSY).
    private func spawn(cancellationFlag flag: CancellationFlag, returnsNilIfBusy: Bool) throws -> ProcessMonitor? {
        let (input, output, standardError, lines) = (try Pipe(), try Pipe(), try Pipe(), try Pipe())
        var argumentPointers = ([path] + arguments).map { strdup($0) } + [nil]
        var variables = environment.indexSorted { $0.key < $1.key }.map { strdup("\($0.key)=\($0.value)") } + [nil]
        defer { for pointer in argumentPointers + variables { free(pointer) } }
        let descriptors = [
            input.reading.number, output.writing.number, standardError.writing.number, lines.writing.number,
        ]
        let child = child_start(path, &argumentPointers, &variables, directory, descriptors, false)
        if child < 0, errno == ETXTBSY, returnsNilIfBusy { return nil }
        guard child > 0 else { throw Descriptor.errnoError(failedAction: "start", errorLocation: path) }
        ProgramGroups.shared.add(processGroup: child)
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
        /// When SIGTERM was sent. Nil if it has not been sent.
        var terminationRequestedAt: ContinuousClock.Instant?

        mutating func waitForExit(of program: ChildProgram) throws -> Termination {
            var remainingInput = program.input[...]
            var status: Int32?
            defer { if status == nil { _ = killGroupAndReap() } }
            while !child_has_ended(child) {
                if flag.isCancelled { signalTermination() }
                pollPipes(hasInput: !remainingInput.isEmpty)
                writeInput(&remainingInput)
                try readAvailableOutput(of: program)
            }
            // The program has exited. Kill its remaining child processes instead of waiting for them, and then read the
            // output that is still in the pipes.
            let end = killGroupAndReap()
            status = end
            while try readAvailableOutput(of: program) {}
            if !lines.bytes.isEmpty { program.onLine(lines.bytes) }
            return Termination(
                status: end, output: output.bytes, standardError: program.mask.applied(to: standardError.bytes))
        }

        private func killGroupAndReap() -> Int32 {
            ProgramGroups.shared.remove(processGroup: child)
            return child_end(child)
        }

        private mutating func signalTermination() {
            guard let terminationRequestedAt else {
                terminationRequestedAt = .now
                kill(-child, SIGTERM)
                return
            }
            if .now - terminationRequestedAt > HandlerLimits.programGracePeriod { kill(-child, SIGKILL) }
        }

        /// Waits up to 20 ms for activity on the program's pipes. The timeout is needed because the program's children
        /// can keep the pipes open after the program has exited.
        private func pollPipes(hasInput: Bool) {
            func makePollEntry(for channel: Channel, events: Int32) -> pollfd {
                pollfd(fd: channel.descriptor?.number ?? -1, events: Int16(events), revents: 0)
            }
            var entries = [
                makePollEntry(for: output, events: POLLIN), makePollEntry(for: standardError, events: POLLIN),
                makePollEntry(for: lines, events: POLLIN),
                makePollEntry(for: input, events: hasInput ? POLLOUT : 0),
            ]
            poll(&entries, nfds_t(entries.count), 20)
        }

        private mutating func writeInput(_ remainingInput: inout ArraySlice<UInt8>) {
            guard let number = input.descriptor?.number else { return }
            let count = remainingInput.withUnsafeBytes { Foundation.write(number, $0.baseAddress, $0.count) }
            if count > 0 { remainingInput = remainingInput.dropFirst(count) }
            // A write error is not a failure, because the program does not have to read its input.
            if remainingInput.isEmpty || count < 0 && errno != EAGAIN && errno != EINTR { input.descriptor = nil }
        }

        /// Reads from all output pipes and enforces their limits. Returns false if no data was available.
        @discardableResult
        private mutating func readAvailableOutput(of program: ChildProgram) throws -> Bool {
            let didRead = [output.readAvailableBytes(), standardError.readAvailableBytes(), lines.readAvailableBytes()]
                .contains(true)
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
