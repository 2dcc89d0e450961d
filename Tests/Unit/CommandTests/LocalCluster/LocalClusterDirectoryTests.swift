import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// The state file of the local cluster, and the lock that protects it.
struct LocalClusterDirectoryTests {
    private let directory: TemporaryDirectory
    private let home: LocalClusterDirectory

    init() throws {
        directory = try TemporaryDirectory()
        home = LocalClusterDirectory(environment: ["APUS_HOME": directory.path])
    }

    @Test func stateRoundTripsThroughFile() throws {
        #expect(try home.loadState() == nil)
        var state = LocalClusterState(cluster: "here")
        state.redis = LocalClusterState.Redis(port: 6400, process: ProcessIdentity(pid: getpid()))
        let second = LocalClusterState.Node(
            index: 2, httpPort: 8001, peerPort: 9001, settings: ["sync": "never"],
            process: ProcessIdentity(pid: getpid()),
            startedAt: Date(timeIntervalSince1970: 1000.25),
            lastAction: LocalClusterState.Action(kind: .paused, at: Date(timeIntervalSince1970: 2000)))
        state.insertOrReplace(second)
        state.insertOrReplace(LocalClusterState.Node(index: 1, httpPort: 8000, peerPort: 9000))
        try home.save(state)
        #expect(try home.loadState() == state)
        #expect(state.nodes.map(\.index) == [1, 2])
        #expect(state.ports == [6400, 8000, 8001, 9000, 9001])
    }

    @Test(arguments: [#"{"version": 99, "cluster": "a", "nodes": []}"#, "{", #"{"version": 1}"#])
    func malformedOrNewerStateFileIsRejected(text: String) throws {
        try Data(text.utf8).write(to: URL(filePath: home.stateFile))
        #expect(throws: CommandFailure.self) { try home.loadState() }
    }

    /// Older state files have no `settings` field for nodes.
    @Test func stateFileWithoutNodeSettingsLoads() throws {
        let text = #"{"version": 1, "cluster": "a", "nodes": [{"index": 1, "httpPort": 8000, "peerPort": 9000}]}"#
        try Data(text.utf8).write(to: URL(filePath: home.stateFile))
        #expect(try home.loadState()?.nodes.map(\.settings) == [nil])
    }

    @Test func restartedNodeGetsItsSavedSettings() throws {
        var state = LocalClusterState(cluster: "here")
        state.redis = LocalClusterState.Redis(port: 6400)
        state.insertOrReplace(LocalClusterState.Node(index: 1, httpPort: 8000, peerPort: 9000))
        let node = LocalClusterState.Node(
            index: 2, httpPort: 8001, peerPort: 9001, settings: ["sync": "interval:20ms", "max-queued": "7"])
        state.insertOrReplace(node)
        let arguments = try LocalNodeLauncher(home: home).launchArguments(for: node, in: state)
        let command = try NodeCommand.parse(Array(arguments.dropFirst()))
        let settings = try NodeSettings(
            SettingSources(options: command.options), processors: 1)
        #expect(arguments[0] == "node")
        #expect(settings.configuration.name.rawValue == "node-2" && settings.configuration.cluster == "here")
        #expect(
            settings.configuration.http.port == 8001 && settings.configuration.peer.port == 9001
                && settings.configuration.gossip.port == 9001)
        #expect(settings.configuration.dataDirectory == directory.path + "/node-2/data")
        #expect(settings.configuration.seeds.map(\.name.port) == [9000])
        #expect(settings.configuration.sync == .interval(.milliseconds(20)) && settings.configuration.maxQueued == 7)
    }

    @Test func missingClusterErrorSuggestsApusUp() throws {
        let failure = #expect(throws: CommandFailure.self) { try home.requireState() }
        #expect(failure?.message.contains("apus up") == true)
        #expect(failure?.code == 2)
    }

    @Test func unknownNodeErrorListsExistingNodes() throws {
        var state = LocalClusterState()
        state.insertOrReplace(LocalClusterState.Node(index: 1, httpPort: 8000, peerPort: 9000))
        state.insertOrReplace(LocalClusterState.Node(index: 3, httpPort: 8002, peerPort: 9002))
        let failure = #expect(throws: CommandFailure.self) { try home.requireNode(number: 2, in: state) }
        #expect(failure?.message == "node-2 does not exist; the local cluster has node-1, node-3")
    }

    @Test func lockAdmitsOneCommandAtATime() async throws {
        let home = home
        let counter = ConcurrencyCounter()
        try await withThrowingTaskGroup(of: Void.self) { group in
            for _ in 0..<8 {
                group.addTask {
                    try await home.withLock {
                        await counter.enter()
                        for _ in 0..<20 { await Task.yield() }
                        await counter.leave()
                    }
                }
            }
            try await group.waitForAll()
        }
        #expect(await counter.peak == 1)
        #expect(await counter.entries == 8)
    }

    private actor ConcurrencyCounter {
        private var current = 0
        private(set) var peak = 0
        private(set) var entries = 0

        func enter() {
            current += 1
            entries += 1
            peak = max(peak, current)
        }

        func leave() { current -= 1 }
    }

    @Test func nodeConditionReflectsProcessStateAndLastAction() throws {
        let now = Date(timeIntervalSince1970: 1000)
        var node = LocalClusterState.Node(index: 1, httpPort: 8000, peerPort: 9000)
        #expect(node.processStatus.displayText(at: now) == "stopped")
        node.process = ProcessIdentity(pid: getpid())
        #expect(node.processStatus == .running)

        let gone = #"{"pid": \#(getpid()), "startTicks": 1, "boot": "none"}"#
        node.process = try JSONDecoder().decode(ProcessIdentity.self, from: Data(gone.utf8))
        #expect(node.processStatus == .exited)
        node.lastAction = LocalClusterState.Action(kind: .killed, at: now - 3)
        #expect(node.processStatus.displayText(at: now) == "killed 3s ago")
        node.lastAction = LocalClusterState.Action(kind: .stopped, at: now - 300)
        #expect(node.processStatus.displayText(at: now) == "stopped 5m ago")
        node.lastAction = LocalClusterState.Action(kind: .paused, at: now)
        #expect(node.processStatus == .exited, "the process exited while paused")
    }
}
