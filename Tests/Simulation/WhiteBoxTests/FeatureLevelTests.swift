import ApusMutator
import ApusPrimitives
import ApusViews
import ApusWire
import Testing

@testable import ApusNodeCore
@testable import ApusSimulator

/// When the cluster's feature level is raised, and what happens to nodes below it.
@Suite(.secondTier) struct FeatureLevelTests {
    private static let apus13 = NodeCapabilities(types: [], queues: [])
    private static let apus14 = NodeCapabilities(types: [], queues: [], zone: "")

    /// Makes the other nodes see the last node as one of an earlier release.
    private func announce(_ capabilities: NodeCapabilities, forLastNodeOf world: World) {
        guard let process = world.nodes.last?.inspect({ $0.identity }) else { return }
        for node in world.nodes.dropLast() {
            node.inspect { $0.context.capabilities.record(capabilities, of: process) }
        }
    }

    private func view(of cluster: APICluster) throws -> View {
        try #require(cluster.world.nodes[0].inspect(\.view) ?? nil)
    }

    /// Any of the nodes may be the founder.
    private func submitToEachNode(of cluster: APICluster) throws {
        for node in cluster.world.nodes.indices {
            try #require(try cluster.request("POST", "/api/tasks", #"{"task_type": "work"}"#, at: node).status == 202)
        }
    }

    private func announce(_ capabilities: NodeCapabilities, forAllNodesOf world: World) {
        for process in world.nodes.compactMap({ $0.inspect { $0.identity } }) {
            for node in world.nodes where node.name != process.name {
                node.inspect { $0.context.capabilities.record(capabilities, of: process) }
            }
        }
    }

    private func requestLevel(_ level: UInt64, in cluster: APICluster) {
        cluster.world.nodes[0].inspect { $0.context.views.onLoop { $0.raiseFeatureLevel(to: level) } }
        cluster.world.run(for: .seconds(1))
    }

    @Test(arguments: [false, true])
    func theFirstUniqueTaskIsAcceptedRightAfterANodeIsKilled(isOldCluster: Bool) throws {
        let cluster = try APICluster(nodes: 3) { $0.initialFeatureLevel = isOldCluster ? 0 : nil }
        #expect(try view(of: cluster).settings.featureLevel == Limits.baseFeatureLevel)
        cluster.world.nodes[2].crash(.kill)
        let response = try cluster.request("POST", "/api/tasks", #"{"task_type": "work", "unique": "k"}"#, at: 0)
        #expect(response.status == 202, "\(response.text)")
    }

    @Test(arguments: [false, true]) func aNewClusterRaisesItsLevelWithItsFirstTaskOrSoonAfter(hasTask: Bool) throws {
        let cluster = try APICluster(nodes: 3)
        if hasTask { try submitToEachNode(of: cluster) }
        cluster.world.run(for: hasTask ? .milliseconds(200) : Limits.newClusterPeriod)
        #expect(try view(of: cluster).settings.featureLevel == Limits.featureLevel)
    }

    @Test(arguments: [false, true]) func aClusterThatHadThePreviousReleaseCanBeRolledBackForADay(isNew: Bool) throws {
        let cluster = try APICluster(nodes: 2) {
            ($0.initialFeatureLevel, $0.rollbackPeriod) = (isNew ? nil : Limits.baseFeatureLevel, .seconds(20))
        }
        announce(Self.apus14, forAllNodesOf: cluster.world)
        cluster.world.run(for: .seconds(1))
        announce(
            NodeCapabilities(types: [], queues: [], zone: "", announcedLevel: Limits.featureLevel),
            forAllNodesOf: cluster.world)
        try submitToEachNode(of: cluster)
        cluster.world.run(for: .seconds(14))
        #expect(try view(of: cluster).settings.featureLevel == Limits.baseFeatureLevel)
        cluster.world.run(for: .seconds(8))
        #expect(try view(of: cluster).settings.featureLevel == Limits.featureLevel)
    }

    @Test func aMemberOfThePreviousReleaseKeepsTheLevelAndIsMissingFromNewFilters() throws {
        let cluster = try APICluster(nodes: 3)
        announce(Self.apus14, forLastNodeOf: cluster.world)
        requestLevel(Limits.featureLevel, in: cluster)
        #expect(try view(of: cluster).settings.featureLevel == Limits.baseFeatureLevel)
        #expect(try view(of: cluster).members.count == 3)
        #expect(try cluster.request("GET", "/api/tasks?queue=q", at: 0)["missing"] == "[]")
        let name = cluster.world.nodes[2].name
        #expect(try cluster.request("GET", "/api/tasks?ordering_key=k", at: 0)["missing"] == #"["\#(name)"]"#)
    }

    @Test(arguments: [false, true])
    func aNodeBelowTheClustersLevelIsKeptOutWithAWarning(usesNewLevel: Bool) throws {
        let cluster = try APICluster(nodes: 3)
        if usesNewLevel { requestLevel(Limits.featureLevel, in: cluster) }
        announce(usesNewLevel ? Self.apus14 : Self.apus13, forLastNodeOf: cluster.world)
        let old = try #require(cluster.world.nodes[2].inspect(\.identity))
        // The cluster's report lists equal warnings once.
        let warnings = Set(cluster.world.nodes.dropLast().flatMap { $0.inspect(\.context.oldReleaseWarnings) ?? [] })
        let warning = try #require(warnings.count == 1 ? warnings.first : nil, "\(warnings)")
        #expect(warning.hasPrefix("\(old.name) cannot join") && warning.contains("start it with the version that"))
        try cluster.wait(for: "the removal") { (try? view(of: cluster).member(old)) == nil }
    }

    /// A restarted node has installed no view yet, which must not be mistaken for a view of an old level.
    @Test func aNodeThatWaitsForVotersAfterAnOutageNamesThemAndNoRelease() throws {
        let cluster = try APICluster(nodes: 3)
        for node in cluster.world.nodes { node.crash(.kill) }
        for node in cluster.world.nodes.dropLast() { node.start() }
        cluster.world.run(for: .seconds(10))
        let response = try cluster.request("GET", "/readyz", at: 0)
        #expect(response.status == 503)
        #expect(response.text.contains("waiting up to 30s for \(cluster.world.nodes[2].name)"), "\(response.text)")
    }

    @Test func aNewNodeExitsIfItsClusterStillHasAnUnsupportedMember() throws {
        let cluster = try APICluster(nodes: 2)
        announce(Self.apus13, forLastNodeOf: cluster.world)
        let reason = cluster.world.nodes[0].inspect { node in
            node.context.views.onLoop { views in
                views.lastInstalled?.settings.featureLevel = 8
                views.requireBaseFeatureLevel()
            }
            return node.stopReason
        }
        #expect(reason??.contains("upgrade all nodes to 1.4 first") == true)
    }
}
