import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Kills, pauses and partitions nodes at random under continuous load. No task may be lost, have two outcomes, or
    /// run twice without a fault that explains it.
    ///
    /// `APUS_CHAOS_ROUNDS` sets the number of faults (default 5). `APUS_CHAOS_SEED` sets the seed, which is otherwise
    /// random and is always printed.
    @Suite(.secondTier) struct Chaos {
        private enum Fault: CaseIterable {
            case killOne, killTwo, killAll, loseDisk, pauseOne, pauseTwo, isolate, oneWay, flap, cutLink

            var needsNetwork: Bool { [.isolate, .oneWay, .flap, .cutLink].contains(self) }
        }

        private static func environmentNumber(_ name: String) -> UInt64? {
            ProcessInfo.processInfo.environment[name].flatMap { UInt64($0) }
        }

        @Test func randomFaultsUnderLoadLoseNothing() async throws {
            let rounds = Int(Self.environmentNumber("APUS_CHAOS_ROUNDS") ?? 5)
            let seed = Self.environmentNumber("APUS_CHAOS_SEED") ?? .random(in: .min ... .max)
            print("APUS_CHAOS_SEED=\(seed) APUS_CHAOS_ROUNDS=\(rounds)")
            var random = SeededGenerator(seed: seed)
            let hasNetwork = await NetworkNamespace.isAvailable
            try await LocalCluster.run(.init(hasNetwork: hasNetwork, seed: seed)) { cluster in
                let load = LoadGenerator(cluster)
                let windows = FaultWindows(cluster)
                let watcher = Task { try await windows.sampleRunsFile() }
                defer { watcher.cancel() }
                let startTime = ContinuousClock.now
                try await load.run {
                    for round in 1...rounds {
                        let faults = Fault.allCases.filter { hasNetwork || !$0.needsNetwork }
                        guard let fault = faults.randomElement(using: &random) else { return }
                        try await injectFault(fault, round, on: cluster, windows, &random)
                    }
                    try await cluster.awaitHealthy(within: .seconds(30))
                }
                let duration = ContinuousClock.now - startTime
                let tasks = try await cluster.awaitOutcomes(of: load.accepted)
                try await checkInvariants(tasks, load, cluster, windows)
                reportMeasurement("\(rounds) rounds of chaos in \(formatDuration(duration)): \(load.summary)")
            }
        }

        private func checkInvariants(
            _ tasks: [TaskDocument], _ load: LoadGenerator, _ cluster: LocalCluster, _ windows: FaultWindows
        ) async throws {
            let lost = Set(load.accepted).subtracting(tasks.filter { $0.status == "completed" }.map(\.id))
            #expect(lost.isEmpty, "accepted but not completed: \(lost.prefix(5))")
            for task in tasks { load.recordOutcome(task, source: "the owner in the end") }
            // All nodes must report the same outcome.
            for (index, task) in tasks.enumerated() where index % 10 == 0 {
                let node = cluster.nodes[index / 10 % cluster.nodes.count]
                load.recordOutcome(try await node.task(task.id), source: "\(node.name) in the end")
            }
            // Redis must hold the same outcomes.
            try await cluster.waitUntil("all results are in Redis") {
                try cluster.redis.results(of: load.accepted.map(\.description), cluster: cluster.name)
                    == load.accepted.count
            }
            for task in try cluster.redis.results(of: load.accepted, cluster: cluster.name) {
                load.recordOutcome(task, source: "Redis")
            }
            #expect(load.contradictions.isEmpty, "two outcomes: \(load.contradictions.prefix(5))")
            let runs = try cluster.runs()
            #expect(Set(runs.map { "\($0.task) \($0.token)" }).count == runs.count, "a token was used twice")
            let (repeated, unexplained) = windows.classifyReruns(runs)
            #expect(unexplained.isEmpty, "rerun without cause: \(unexplained.prefix(5))")
            let documents = try await cluster.nodes[0].cluster()
            let discarded = tasks.reduce(0) { $0 + Int($1.duplicatesDiscarded) }
            reportMeasurement(
                "chaos: \(load.accepted.count) accepted, lost \(lost.count), "
                    + "two outcomes \(load.contradictions.count), reruns \(repeated) (each after a fault on its node), duplicates discarded \(discarded), "
                    + "view \(documents.view.number)")
            #expect(documents.lost == 0)
        }

        // MARK: Faults

        private func injectFault(
            _ fault: Fault, _ round: Int, on cluster: LocalCluster, _ windows: FaultWindows,
            _ random: inout SeededGenerator
        ) async throws {
            let order = cluster.nodes.indices.shuffled(using: &random)
            let nodes = order.map { cluster.nodes[$0] }
            let faultDuration = Duration.milliseconds(Int.random(in: 300...6000, using: &random))
            // Most rounds wait for recovery. After the others, the next fault hits a cluster that is still recovering.
            let waitsForRecovery = Int.random(in: 0..<4, using: &random) > 0 || fault == .loseDisk
            // Tasks survive the loss of a disk only if they are fully replicated beforehand.
            if fault == .loseDisk { try await cluster.awaitHealthy(within: .seconds(40)) }
            let count = [.killTwo, .pauseTwo, .cutLink].contains(fault) ? 2 : fault == .killAll ? 3 : 1
            print("round \(round): \(fault) \(nodes.prefix(count).map(\.name)) for \(formatDuration(faultDuration))")
            let roundStart = ContinuousClock.now
            let flapIntervals = (0..<20).map { _ in Int.random(in: 100...400, using: &random) }
            try await windows.recordFault("\(fault) of round \(round)", Array(nodes.prefix(count))) {
                switch fault {
                case .killOne, .killTwo, .killAll:
                    let victims = nodes.prefix(count)
                    for node in victims { try node.signal(SIGKILL) }
                    for node in victims { try await node.reap() }
                    try await Task.sleep(for: faultDuration)
                    for node in victims { try node.start() }
                case .loseDisk:
                    try await nodes[0].kill()
                    try nodes[0].wipe()
                    try await Task.sleep(for: faultDuration)
                    try nodes[0].start()
                case .pauseOne, .pauseTwo:
                    for node in nodes.prefix(count) { try node.signal(SIGSTOP) }
                    try await Task.sleep(for: faultDuration)
                    for node in nodes.prefix(count) { try node.signal(SIGCONT) }
                case .isolate, .oneWay, .flap, .cutLink:
                    guard let network = cluster.network else { return }
                    try await injectNetworkFault(network, fault, order, faultDuration, flapIntervals)
                }
                // The fault window extends until the cluster is healthy again.
                if waitsForRecovery { try await cluster.awaitHealthy(within: .seconds(40)) }
            }
            print("round \(round): over after \(formatDuration(ContinuousClock.now - roundStart))")
        }

        private func injectNetworkFault(
            _ network: VirtualNetwork, _ fault: Fault, _ order: [Int], _ faultDuration: Duration, _ flapIntervals: [Int]
        ) async throws {
            switch fault {
            case .oneWay:
                for other in order.dropFirst() { network.cutOneWay(order[0], other) }
                try await Task.sleep(for: faultDuration)
            case .cutLink:
                network.cut(order[0], order[1])
                try await Task.sleep(for: faultDuration)
            case .flap:
                let end = ContinuousClock.now + faultDuration
                for (turn, pause) in flapIntervals.enumerated() where ContinuousClock.now < end {
                    if turn % 2 == 0 { network.isolate([order[0]]) } else { network.heal() }
                    try await Task.sleep(for: .milliseconds(pause))
                }
            default:
                network.isolate([order[0]])
                try await Task.sleep(for: faultDuration)
            }
            network.heal()
        }
    }
}
