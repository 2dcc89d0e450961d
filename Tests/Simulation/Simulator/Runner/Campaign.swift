import ApusSimulator
import Foundation
import Synchronization

/// Runs the simulations for many seeds, and prints the failures and a summary.
struct Campaign {
    /// Every seed that is a multiple of this number runs twice, to check determinism. The second run uses a process
    /// with a different set iteration order, and must produce the same trace.
    static let repeatInterval: UInt64 = 50
    static let shrinkingRuns = 400
    /// The time after which no further run starts to minimize one failure.
    static let shrinkingSeconds = 120

    let pool: RunnerPool
    let settings: [String]
    let isShrinking: Bool
    let maxFailures: Int
    let isTraced: Bool

    private struct State {
        var next = 0
        var summary = Summary()
        var failures: [(SimulationRequest, SimulationReport)] = []
    }

    /// Runs the seeds until `maxFailures` runs have failed, and returns whether all runs passed.
    mutating func run(seeds: [UInt64]) -> Bool {
        let state = Mutex(State())
        let progress = ProgressLine(total: seeds.count)
        let settings = settings
        let isTraced = isTraced
        let maxFailures = maxFailures
        let pool = pool
        let began = Date()
        pool.runAll(
            nextRequest: {
                state.withLock { state in
                    guard state.next < seeds.count, state.failures.count < maxFailures else { return nil }
                    defer { state.next += 1 }
                    var request = SimulationRequest(seed: seeds[state.next], settings: settings)
                    request.isTraced = isTraced
                    return request
                }
            },
            onReport: { request, report in
                var report = report
                let isRepeated = request.seed % Self.repeatInterval == 0 && report.failure == nil
                if isRepeated { Self.rerunAndCompareTraces(request, report: &report, pool: pool) }
                state.withLock { state in
                    state.summary.add(report, isRepeated: isRepeated)
                    if let failure = report.failure {
                        state.failures.append((request, report))
                        progress.printLine(ReportFormatter.formatHeadline(of: failure, request: request))
                    } else if let reason = report.inconclusiveReason {
                        progress.printLine("seed \(request.seed) is inconclusive: \(reason)")
                    }
                    progress.show(finishedCount: state.summary.runs, failureCount: state.failures.count)
                }
            })
        progress.clear()
        let (summary, failures) = state.withLock { ($0.summary, $0.failures) }
        for (request, report) in failures { shrinkAndPrintFailure(request, report) }
        print(summary.formatReport(realSeconds: Date().timeIntervalSince(began)))
        return failures.isEmpty
    }

    private static func rerunAndCompareTraces(
        _ request: SimulationRequest, report: inout SimulationReport, pool: RunnerPool
    ) {
        let secondReport = pool.run(request, isHashingFixed: false)
        guard secondReport.traceHash != report.traceHash || secondReport.failure != nil else { return }
        let property = Invariant.notReproducible
        report.failure = SimulationReport.Failure(
            property: property.rawValue, meaning: property.meaning,
            detail:
                "\(report.events) events with hash \(String(report.traceHash, radix: 16)), then \(secondReport.events) with "
                + "\(String(secondReport.traceHash, radix: 16))", seconds: 0)
    }

    // MARK: Failures

    private func shrinkAndPrintFailure(_ request: SimulationRequest, _ report: SimulationReport) {
        var request = request
        var report = report
        let original = request
        var note = ""
        let canShrink = isShrinking && !isTraced && report.failure?.property != Invariant.notReproducible.rawValue
        if canShrink {
            ReportFormatter.printAndFlush("minimizing seed \(request.seed) for up to \(Self.shrinkingSeconds) s ...")
            let deadline = Date() + Double(Self.shrinkingSeconds)
            do {
                let pool = pool
                let runner = pool.makeRunner(isHashingFixed: true)
                defer { runner.shutDown() }
                var shrinker = try Shrinker(request, report, attempts: Self.shrinkingRuns) {
                    Date() < deadline ? runner.run($0) : nil
                }
                (request.settings, report) = try shrinker.minimize()
            } catch {
                note = "cannot minimize the run: \(error)"
            }
        }
        ReportFormatter.printAndFlush(
            ReportFormatter.formatFailure(report, request: request, originalRequest: original))
        if !note.isEmpty { print(note) }
    }
}

/// A progress line that is updated in place if standard output is a terminal. Otherwise it is printed once a minute,
/// which shows `scripts/test` that a long campaign does not hang.
final class ProgressLine: Sendable {
    private let total: Int
    private let isShown = isatty(STDOUT_FILENO) == 1
    private let began = Date()
    private let last = Mutex(Date())

    init(total: Int) { self.total = total }

    func show(finishedCount done: Int, failureCount: Int) {
        last.withLock { last in
            let now = Date()
            guard now.timeIntervalSince(last) > (isShown ? 0.2 : 60) else { return }
            last = now
            let rate = Double(done) / max(0.001, now.timeIntervalSince(began))
            let remainingSeconds = Int(Double(total - done) / max(rate, 0.001))
            let line =
                "\(done) of \(total) seeds, \(ReportFormatter.formatNumber(rate)) per second, \(remainingSeconds)s remaining, \(failureCount) failing"
            FileHandle.standardOutput.write(Data((isShown ? "\r\(line)\u{1B}[K" : line + "\n").utf8))
        }
    }

    /// Prints a line that stays, in place of the progress line.
    func printLine(_ line: String) {
        clear()
        ReportFormatter.printAndFlush(line)
    }

    func clear() { if isShown { FileHandle.standardOutput.write(Data("\r\u{1B}[K".utf8)) } }
}
