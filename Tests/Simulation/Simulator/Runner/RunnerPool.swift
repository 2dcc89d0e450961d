import ApusSimulator
import Foundation
import Glibc
import Synchronization

/// The pool of child processes that run simulations, each one request at a time.
///
/// The processes share no state. A trap therefore ends only one process, and is reported like any other violation.
final class RunnerPool: Sendable {
    private struct State {
        var runners: [RunnerProcess] = []
    }

    let jobs: Int
    private let all = Mutex(State())

    init(jobs: Int) { self.jobs = jobs }

    /// Runs the requests that `nextRequest` returns, `jobs` at a time, until it returns nil. Passes each result to
    /// `onReport`. Both closures are called from several threads.
    func runAll(
        nextRequest: @escaping @Sendable () -> SimulationRequest?,
        onReport: @escaping @Sendable (SimulationRequest, SimulationReport) -> Void
    ) {
        runJobs { runner in
            while let request = nextRequest() { onReport(request, runner.run(request)) }
        }
    }

    /// Calls `job` on `jobs` threads, each with a process of its own, and waits until all calls have returned.
    func runJobs(_ job: @escaping @Sendable (RunnerProcess) -> Void) {
        let group = DispatchGroup()
        for _ in 0..<jobs {
            group.enter()
            Thread.detachNewThread { [self] in
                let runner = makeRunner(isHashingFixed: true)
                job(runner)
                runner.shutDown()
                group.leave()
            }
        }
        group.wait()
    }

    /// Runs one request in a new process, and blocks the calling thread until the report arrives.
    func run(_ request: SimulationRequest, isHashingFixed: Bool = true) -> SimulationReport {
        let runner = makeRunner(isHashingFixed: isHashingFixed)
        defer { runner.shutDown() }
        return runner.run(request)
    }

    func makeRunner(isHashingFixed: Bool) -> RunnerProcess {
        let runner = RunnerProcess(isHashingFixed: isHashingFixed)
        all.withLock { $0.runners.append(runner) }
        return runner
    }

    func shutDown() {
        for runner in all.withLock({ $0.runners }) { runner.shutDown() }
    }
}

/// One child process of the pool. The process is launched on demand, and again after it has died.
final class RunnerProcess: Sendable {
    private struct State {
        var process: Process?
        var input: FileHandle?
        var output: FileHandle?
        var buffer = Data()
        var runs = 0
    }

    /// Whether sets and dictionaries have the same iteration order in every process. A random order exposes code that
    /// depends on the order.
    private let isHashingFixed: Bool
    private let state = Mutex(State())
    /// The number of runs after which the process is replaced, so that leaked memory does not accumulate.
    private static let maxRunsPerProcess = 400

    init(isHashingFixed: Bool) { self.isHashingFixed = isHashingFixed }

    func run(_ request: SimulationRequest) -> SimulationReport {
        state.withLock { state in
            do {
                if state.process == nil || state.runs >= Self.maxRunsPerProcess {
                    Self.terminateProcess(&state)
                    try launchProcess(&state)
                }
                state.runs += 1
                var line = try JSONEncoder().encode(request)
                line.append(UInt8(ascii: "\n"))
                try state.input?.write(contentsOf: line)
                if let response = Self.readLine(&state) {
                    let report = try JSONDecoder().decode(SimulationReport.self, from: response)
                    // The child exits after this report, so the next request needs a new process.
                    if report.failure?.property == Invariant.assertionFailed.rawValue { Self.terminateProcess(&state) }
                    return report
                }
                return makeLostProcessReport(&state, request: request)
            } catch {
                return makeLostProcessReport(&state, request: request, reason: "\(error)")
            }
        }
    }

    func shutDown() { state.withLock { Self.terminateProcess(&$0) } }

    // MARK: Process management

    private func launchProcess(_ state: inout State) throws {
        let process = Process()
        process.executableURL = URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath()
        process.arguments = ["--worker"]
        var environment = ProcessInfo.processInfo.environment
        environment["SWIFT_DETERMINISTIC_HASHING"] = isHashingFixed ? "1" : nil
        process.environment = environment
        let input = Pipe()
        let output = Pipe()
        process.standardInput = input
        process.standardOutput = output
        try process.run()
        state.process = process
        state.input = input.fileHandleForWriting
        state.output = output.fileHandleForReading
        state.buffer = Data()
        state.runs = 0
    }

    private static func terminateProcess(_ state: inout State) {
        // The child exits when its input ends.
        try? state.input?.close()  // Dropped: a close error is safe, as the process is killed next.
        if let process = state.process {
            if process.isRunning { kill(process.processIdentifier, SIGKILL) }
            process.waitUntilExit()
        }
        state = State()
    }

    private func makeLostProcessReport(
        _ state: inout State, request: SimulationRequest, reason: String = ""
    ) -> SimulationReport {
        var detail = reason
        var property = Invariant.trapped
        if let process = state.process {
            process.waitUntilExit()
            if process.terminationReason == .uncaughtSignal, process.terminationStatus == SIGPROF { property = .hung }
            detail +=
                process.terminationReason == .uncaughtSignal
                ? "signal \(process.terminationStatus)" : "exit status \(process.terminationStatus)"
        }
        Self.terminateProcess(&state)
        var report = SimulationReport(seed: request.seed)
        report.failure = SimulationReport.Failure(
            property: property.rawValue, meaning: property.meaning, detail: detail, seconds: 0)
        if let settings = try? PlanSettings(request.settings) {  // Dropped: a parse error; the report then has no plan.
            report.plan =
                SimulationPlan(seed: request.seed, forced: settings.forced, filter: settings.filter).description
        }
        return report
    }

    /// Reads one line from the child. Returns nil at the end of the output.
    private static func readLine(_ state: inout State) -> Data? {
        guard let output = state.output else { return nil }
        var chunk = [UInt8](repeating: 0, count: 1 << 16)
        while true {
            if let end = state.buffer.firstIndex(of: UInt8(ascii: "\n")) {
                let line = state.buffer[..<end]
                state.buffer = Data(state.buffer[(end + 1)...])
                return Data(line)
            }
            let count = read(output.fileDescriptor, &chunk, chunk.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return nil }
            state.buffer.append(contentsOf: chunk[..<count])
        }
    }
}
