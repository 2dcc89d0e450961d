import ApusPrimitives
import ArgumentParser
import Foundation

struct DrillCommand: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drill", abstract: "Run a chaos test on the local cluster.",
        discussion: """
            Submits `sleep` tasks while killing and pausing nodes at random, then checks that every accepted task \
            finished with exactly one result. The drill affects only nodes that `up` started, and restarts them at the \
            end. Its tasks remain in the cluster. Press Ctrl-C to stop early and print the report.

            Exits with 1 if a task was lost or has conflicting results, or if a node exited unexpectedly.
            """)

    @Option(name: .customLong("for"), help: ArgumentHelp("How long to run, such as 60s or 2m.", valueName: "duration"))
    var duration = "60s"

    @Option(help: ArgumentHelp("Time between faults.", valueName: "duration"))
    var killEvery = "5s"

    @Option(help: "Random seed, to repeat the faults of an earlier drill. (default: random)")
    var seed: UInt64?

    @OptionGroup var output: LocalOutput

    private static let readyTimeout = Duration.seconds(60)
    /// If no task finishes for this long, the remaining tasks count as lost.
    private static let stallTimeout = Duration.seconds(60)

    func run() async throws {
        let length = try parseDuration(duration, optionName: "--for", in: .seconds(1)...(.seconds(86_400)))
        let interval = try parseDuration(killEvery, optionName: "--kill-every", in: .seconds(1)...(.seconds(3600)))
        let home = LocalClusterDirectory()
        let state = try home.requireState()
        for node in state.nodes where node.processStatus != .running {
            throw CommandFailure(
                "\(node.name) is not running (\(node.processStatus.displayText(at: .now))); a drill needs all nodes, see `apus status`"
            )
        }
        let client = ClusterClient(nodes: state.nodes.map(\.url))
        guard let cluster = try await StatusCommand.fetchClusterDocument(using: client) else {
            throw CommandFailure("no node responded; see `apus status`", code: 2)
        }
        let slots = cluster.members.filter { $0.state == "alive" }.reduce(0) { $0 + $1.slots }
        let seed = seed ?? .random(in: 0...UInt64(UInt32.max))
        output.printMessage(
            "Drill on cluster \(cluster.name) (\(pluralize(state.nodes.count, "node")), \(pluralize(slots, "slot"))): "
                + "one fault every \(interval.argumentText) for \(length.argumentText), --seed \(seed)")
        let progress = ProgressLine()
        let drill = DrillRunner(
            DrillRunner.Settings(seed: seed, interval: interval), home: home, nodes: state.nodes, slots: slots
        ) { [json = output.json] line in
            if json { printToStandardError(line) } else { await progress.clear(printing: line) }
        }
        try await runDrill(drill, for: length, showing: progress)
        try await drill.restoreNodes()
        // Dropped: the ready-node count passed to the callback, because the drill shows no startup progress.
        try await LocalNodeLauncher(home: home).waitUntilReady(try home.requireState().nodes, within: Self.readyTimeout)
        { _ in }
        let report = try await drill.waitForTasksAndBuildReport(stallTimeout: Self.stallTimeout)
        await progress.clear()
        if output.json {
            try printJSON(encoding: DrillDocument(report, seed: seed))
        } else {
            printOutput([""] + report.renderLines(terminal: .output))
        }
        if report.exitCode != 0 { throw ExitCode(report.exitCode) }
    }

    /// Runs the fault-injection drill until `length` elapses or the user presses Ctrl-C. If the drill throws, restarts
    /// or resumes the nodes that it had killed or paused.
    private func runDrill(_ drill: DrillRunner, for length: Duration, showing progress: ProgressLine) async throws {
        let signals = terminationSignals()
        let listener = Task {
            for await number in signals {
                if await !drill.isStopRequested { await drill.stop() } else { _exit(128 + number) }
            }
        }
        let ticker = Task { [json = output.json] in
            let startTime = ContinuousClock.now
            while !Task.isCancelled, Terminal.output.isInteractive, !json {
                let (accepted, ended) = await drill.progress
                let seconds = formatDuration(ContinuousClock.now - startTime, decimalPlaces: 0)
                await progress.show("\(seconds.leftPadded(toWidth: 8))  \(accepted) accepted, \(ended) finished")
                // Cancellation cuts the sleep short and ends the loop.
                await Task.sleepUntilElapsedOrCancelled(for: .milliseconds(500))
            }
        }
        defer {
            listener.cancel()
            ticker.cancel()
        }
        do {
            try await drill.run(for: length)
        } catch {
            try await drill.restoreNodes()
            throw error
        }
    }

    private func parseDuration(_ text: String, optionName option: String, in range: ClosedRange<Duration>) throws
        -> Duration
    {
        guard let duration = Duration(argument: text), range.contains(duration) else {
            throw CommandFailure(
                "\(option): invalid value `\(text)`; expected a duration from \(range.lowerBound.argumentText) to "
                    + "\(range.upperBound.argumentText), such as 5s or 2m")
        }
        return duration
    }
}
