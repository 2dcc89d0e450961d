import ApusPrimitives

/// Schedules the faults of the network, whose effects `NetworkFaults` applies.
struct ConnectivityFaults: FaultSource {
    let injector: FaultInjector

    func injectNetworkFault(_ fault: Fault, targetNode victim: Int, for length: Duration) {
        injector.trackNewNodes()
        if fault.kind == .reset {
            groundTruth.recordFaultStart(onNodes: [victim, fault.other])
            groundTruth.recordFaultEnd(onNodes: [victim, fault.other])
            return world.network.resetConnections(between: victim, and: fault.other)
        }
        let effect = NetworkFaults.Effect(fault, victim: victim, nodes: world.nodes.count)
        groundTruth.recordFaultStart(onNodes: effect.nodes)
        if fault.kind == .refusing {
            groundTruth.firewallRejectsUntil = max(groundTruth.firewallRejectsUntil ?? .zero, world.now + length)
        }
        let number = injector.networkFaults.add(effect)
        if fault.kind == .flapping { scheduleFlapping(ofEffectNumber: number, until: world.now + length) }
        let touched = effect.nodes
        scheduleUnlessHealed(after: length) { [self] in
            injector.networkFaults.removeEffect(number: number)
            groundTruth.recordFaultEnd(onNodes: touched)
        }
    }

    /// Isolates a node, and restarts other nodes just before the isolation ends. The first peers that the node reaches
    /// may then know less about recent events than they did before their restart.
    func isolateThenRestartOthers(_ fault: Fault, isolatedNode victim: Int, after length: Duration) {
        injectNetworkFault(fault, targetNode: victim, for: length)
        let last = Duration.milliseconds(Int64(min(fault.length, random.drawLogUniform(in: 100...2000))))
        for other in world.nodes.indices where other != victim && fault.restartedNodes?.contains(other) ?? true {
            let late = Duration.milliseconds(Int64(random.drawLogUniform(in: 1...300) - 1))
            scheduleUnlessHealed(after: length - last) { [self] in
                injector.processes.takeNodeDown(other, for: last + late, fault: fault) {
                    world.nodes[other].crash(.kill)
                }
            }
        }
    }

    private func scheduleFlapping(ofEffectNumber number: Int, until end: Instant) {
        scheduleUnlessHealed(after: .milliseconds(Int64(random.drawLogUniform(in: 100...3000)))) { [self] in
            guard world.now < end else { return }
            injector.networkFaults.toggleEffect(number: number)
            scheduleFlapping(ofEffectNumber: number, until: end)
        }
    }
}
