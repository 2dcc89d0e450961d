import ApusPrimitives
import ApusSimulator
import ArgumentParser
import Foundation

/// The simulator's command line. `scripts/simulate` builds and runs this program.
@main
struct Simulate: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "scripts/simulate",
        abstract: "Run whole clusters in one process, on a virtual clock, with faults chosen by a seed.",
        discussion: """
            Each seed determines one run: a cluster of 2 to 7 nodes works for several minutes of virtual time \
            while processes are killed and paused, networks are partitioned, disks fail and clocks jump. Then all \
            faults are healed, and the cluster must recover. Invariants are checked throughout. A failure prints \
            its seed, its parameters, the minimal set of faults that causes it, and the command that reproduces \
            it.\n\nYou can override any randomized parameter, as in nodes=3 sync=never crash=0. `--options` lists \
            the parameters.\n\nThe exit code is 0 if no invariant was violated, and 1 otherwise.
            """)

    @Option(help: "The number of seeds.")
    var seeds = 100

    @Option(help: "The first seed.")
    var from: UInt64 = 1

    @Option(help: "Run only this seed.")
    var seed: UInt64?

    @Flag(help: "Print every event. Requires --seed.")
    var trace = false

    @Option(help: "Virtual minutes per run. The default is 6.")
    var minutes: Double?

    @Option(help: "The number of parallel runs. The default is one per CPU core.")
    var jobs: Int?

    @Flag(help: "Inject known bugs one at a time, and fail unless each is found. Requires a build that contains them.")
    var mutants = false

    @Option(help: "With --mutants, inject only these bugs (comma-separated).")
    var only: String?

    @Flag(help: "Do not minimize failing runs.")
    var noShrink = false

    @Option(help: "Stop after this many failing seeds.")
    var maxFailures = 5

    @Flag(help: "List the randomized parameters.")
    var options = false

    @Flag(help: "Measure failure detection instead: false positives, and the time until all nodes detect a failure.")
    var membership = false

    @Flag(help: "Compare random client actions with the reference model of tasks and workflows instead. Uses one core.")
    var model = false

    @Flag(help: "With --model, run only the model of keys and their limits.")
    var onlyKeys = false

    @Flag(help: .hidden)
    var worker = false

    @Argument(help: "Parameters to override, as name=value.")
    var settings: [String] = []

    mutating func validate() throws {
        guard seeds > 0 else { throw ValidationError("--seeds must be at least 1") }
        guard jobs ?? 1 > 0 else { throw ValidationError("--jobs must be at least 1") }
        guard !trace || seed != nil else {
            throw ValidationError("--trace requires --seed")
        }
        if let minutes {
            guard minutes >= 0.4, minutes <= 600 else { throw ValidationError("--minutes must be between 0.4 and 600") }
            settings.append("seconds=\(Int(minutes * 60))")
        }
        do {
            _ = try PlanSettings(settings)
        } catch {
            throw ValidationError("\(error); --options lists the parameters")
        }
        guard mutants, !worker, !model else { return }
        if SimulationRequest.bugs.isEmpty {
            throw ValidationError("--mutants requires a build with planted bugs; use scripts/simulate to create one")
        }
        if let unknown = selectedBugs.first(where: { !SimulationRequest.bugs.contains($0) }) {
            throw ValidationError(
                "--only: unknown bug \"\(unknown)\"; choose from " + SimulationRequest.bugs.joined(separator: ", "))
        }
    }

    /// The planted bugs that `--only` selects, or all that the simulator must find.
    private var selectedBugs: [String] {
        only.map { $0.split(separator: ",").map(String.init) }
            ?? SimulationRequest.bugs.filter { !MutationRun.rarelyFoundBugs.contains($0) }
    }

    /// Searches for each of the model's planted bugs in a separate process, because a violated `invariant()` ends the
    /// process.
    private func findBugs(withModelSeeds seeds: [UInt64]) throws {
        let bugs = only == nil ? ModelRun.bugs : selectedBugs
        if bugs.count == 1 { return try findBug(bugs[0], withModelSeeds: seeds) }
        var areAllFound = !bugs.isEmpty
        for bug in bugs {
            let child = try Process.run(
                URL(fileURLWithPath: "/proc/self/exe").resolvingSymlinksInPath(),
                arguments: CommandLine.arguments.dropFirst() + ["--only", bug])
            child.waitUntilExit()
            areAllFound = areAllFound && child.terminationStatus == 0
        }
        guard areAllFound else { throw ExitCode(1) }
    }

    private func findBug(_ bug: String, withModelSeeds seeds: [UInt64]) throws {
        ModelRun.plantBug(bug)
        for seed in seeds {
            InvariantChecks.onViolation = { message in
                ReportFormatter.printAndFlush("\(bug): seed \(seed): \(Invariant.assertionFailed.rawValue): \(message)")
                _exit(0)
            }
            if case .failed(let failure) = runModel(seed: seed) {
                return print("\(bug): \(failure.prefix { $0 != "\n" })")
            }
        }
        print("\(bug): NOT FOUND")
        throw ExitCode(1)
    }

    private func runModel(seed: UInt64) -> ModelVerdict {
        onlyKeys ? KeyModelRun.verdict(forSeed: seed) : ModelRun.verdict(forSeed: seed)
    }

    private func runModelTests() throws {
        let all = seed.map { [$0] } ?? (0..<UInt64(seeds)).map { from + $0 }
        if mutants { return try findBugs(withModelSeeds: all) }
        var verdicts = VerdictCounts()
        let progress = ProgressLine(total: all.count)
        for seed in all where verdicts.failed < maxFailures {
            InvariantChecks.onViolation = { message in
                print("seed \(seed): \(Invariant.assertionFailed.rawValue): \(message)")
                ReportFormatter.printAndFlush("again:  scripts/simulate --model --seed \(seed)")
                _exit(1)
            }
            switch runModel(seed: seed) {
            case .passed: verdicts.passed += 1
            case .inconclusive(let reason):
                verdicts.inconclusive += 1
                progress.printLine("seed \(seed) is inconclusive: \(reason)")
            case .failed(let failure):
                verdicts.failed += 1
                progress.printLine(failure)
            }
            progress.show(finishedCount: verdicts.total, failureCount: verdicts.failed)
        }
        progress.printLine(verdicts.description)
        guard verdicts.failed == 0 else { throw ExitCode(1) }
    }

    func run() throws {
        World.enableInvariants
        if worker { return try RunnerChild.serveRequests() }
        if options { return print(ReportFormatter.optionsTable) }
        if membership { return MembershipTable().print() }
        if model { return try runModelTests() }
        let pool = RunnerPool(jobs: jobs ?? ProcessInfo.processInfo.activeProcessorCount)
        defer { pool.shutDown() }
        let succeeded: Bool
        if mutants {
            succeeded = MutationRun(pool: pool, settings: settings, seeds: seeds, from: from).detectsAllBugs(
                selectedBugs)
        } else {
            var campaign = Campaign(
                pool: pool, settings: settings, isShrinking: !noShrink, maxFailures: maxFailures, isTraced: trace)
            succeeded = campaign.run(seeds: seed.map { [$0] } ?? (0..<UInt64(seeds)).map { from + $0 })
        }
        if !succeeded { throw ExitCode(1) }
    }
}
