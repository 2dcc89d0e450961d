import ApusPrimitives

/// Injects one family of faults on behalf of a `FaultInjector`, which holds all state that changes during a run.
protocol FaultSource: Sendable {
    var injector: FaultInjector { get }
}

extension FaultSource {
    var world: World { injector.world }
    var groundTruth: GroundTruth { injector.groundTruth }
    var plan: SimulationPlan { injector.plan }
    var eventLog: EventLog { injector.eventLog }

    var random: SeededGenerator {
        get { injector.random }
        nonmutating set { injector.random = newValue }
    }

    /// Records that a fault was skipped or made less severe.
    func recordWeakened(_ kind: FaultKind) { injector.weakenedCounts[kind, default: 0] += 1 }

    func scheduleUnlessHealed(after delay: Duration, _ action: @escaping @Sendable () -> Void) {
        injector.scheduleUnlessHealed(after: delay, action)
    }
}
