import ApusHTTPAPI
import ApusPrimitives
package import ApusService
package import ApusTaskLedger

/// A simulated cluster behind a blocking client: each call advances virtual time until its response has arrived.
///
/// `@unchecked`: only touched by the world's thread.
package final class APICluster: @unchecked Sendable {
    package struct Failure: Error, CustomStringConvertible {
        package let description: String
        init(_ description: String) { self.description = description }
    }

    package struct Response: Sendable {
        package let status: Int
        package let body: [UInt8]

        package var text: String { String(decoding: body, as: UTF8.self) }

        /// The JSON value at a dot-separated path, without the quotes if the value is a string. Nil if the path does
        /// not exist.
        package subscript(path: String) -> String? {
            JSONPullParser.rawValue(atPath: path.split(separator: ".")[...], in: body).map {
                String(decoding: $0.first == UInt8(ascii: "\"") ? $0.dropFirst().dropLast() : $0, as: UTF8.self)
            }
        }
    }

    /// The task type that `leaseReadyTasks` requests.
    package static let workType = "work"

    package private(set) var world: World
    private var requests = 0

    /// Starts all nodes, and returns when they accept tasks of `workType`.
    ///
    /// - Parameter waitsForReplicas: If false, returns as soon as the processes have started.
    package init(_ settings: WorldSettings, waitsForReplicas: Bool = true) throws {
        world = World(settings)
        if waitsForReplicas { try start() } else { for node in world.nodes { node.start() } }
    }

    /// Starts a cluster with the settings that most scripted tests use.
    package convenience init(nodes: Int = 1, _ configure: (inout WorldSettings) -> Void = { _ in }) throws {
        var settings = WorldSettings(seed: 1, nodes: nodes)
        (settings.drift, settings.tasksPerSlice) = (0, 200)
        configure(&settings)
        try self.init(settings)
    }

    deinit { world.shutDown() }

    private func start() throws {
        for node in world.nodes { node.start() }
        try waitUntilReplicated()
        // Each node learns about the other voters from its next request for a permit.
        world.run(for: .milliseconds(600))
        _ = try leaseReadyTasks()
    }

    package func wait(
        for conditionDescription: String, upTo limit: Duration = .seconds(20), _ condition: () throws -> Bool
    ) throws {
        let deadline = world.now + limit
        while try !condition() {
            guard world.now < deadline else { throw Failure("timed out waiting for \(conditionDescription)") }
            world.run(for: .milliseconds(40))
        }
    }

    /// Waits until all running nodes have the same view, in which each ledger has a running primary and a secondary.
    package func waitUntilReplicated() throws {
        try wait(for: "a replicated cluster") {
            let views = world.runningNodes.map { $0.inspect { $0.mayStart ? $0.view : nil } ?? nil }
            guard let view = views.first ?? nil, views.allSatisfy({ $0?.digest == view.digest }) else { return false }
            return Set(view.members.map(\.id)) == Set(world.runningNodes.compactMap(\.identity))
                && world.runningNodes.allSatisfy { node in
                    view.ledgers.contains { $0.founder.name == node.name && $0.primary == $0.founder }
                }
                && (world.runningNodes.count < 2 || world.settings.copies < 2
                    || view.ledgers.allSatisfy { !$0.secondaries.isEmpty })
        }
    }

    /// Calls a node's service, and runs the simulation until the response arrives.
    /// - Parameter nodeIndex: The node to call, or nil to use the running nodes in round-robin order.
    package func callService<Value: Sendable>(
        onNodeAt nodeIndex: Int? = nil, _ body: @escaping @Sendable (any ClusterService) async -> Value
    ) throws -> Value {
        let slot = ResponseBox<Value>()
        try selectNode(at: nodeIndex).callService(body) { slot.value = $0 }
        requests += 1
        world.run(until: { slot.value != nil }, atMost: .seconds(20))
        guard let value = slot.value else { throw Failure("a node did not respond") }
        return value
    }

    private func selectNode(at nodeIndex: Int?) throws -> SimulatedNode {
        guard !world.runningNodes.isEmpty else { throw Failure("no node is running: \(world.nodes.map(\.state))") }
        return nodeIndex.map { world.nodes[$0] } ?? world.runningNodes[requests % world.runningNodes.count]
    }

    /// Sends a request to a node's HTTP API, and runs the simulation until the response arrives.
    /// - Parameter token: An API token to authenticate with. If nil, the request has full access.
    package func request(
        _ method: String, _ path: String, _ body: String = "", at nodeIndex: Int? = nil, token: String? = nil,
        headers: [String: String] = [:]
    ) throws -> Response {
        guard let direct = try selectNode(at: nodeIndex).api else { throw Failure("the node is down") }
        let api = token == nil ? direct : direct.requiringTokens
        let headers = headers.merging(token.map { ["Authorization": "Bearer \($0)"] } ?? [:]) { given, _ in given }
        let (status, bytes) = try callService(onNodeAt: nodeIndex) { _ in
            await api.sendRequest(method: method, path: path, body: Array(body.utf8), headers: headers)
        }
        return Response(status: status, body: bytes)
    }

    /// Sends a request without running the simulation. The box gets the response when it arrives.
    package func startRequest(_ method: String, _ path: String, _ body: String = "", at nodeIndex: Int) throws
        -> ResponseBox<Response>
    {
        let slot = ResponseBox<Response>()
        guard let api = world.nodes[nodeIndex].api else { throw Failure("the node is down") }
        world.nodes[nodeIndex].callService { _ in
            let (status, bytes) = await api.sendRequest(
                method: method, path: path, body: Array(body.utf8), headers: [:])
            return Response(status: status, body: bytes)
        } _: {
            slot.value = $0
        }
        return slot
    }

    /// Sends requests at the same instant, each to the next node, and returns the responses in the same order.
    package func requestConcurrently(_ requests: [(method: String, path: String)]) throws -> [Response] {
        let slots = try requests.enumerated().map { position, request in
            try startRequest(
                request.method, request.path, at: world.runningNodes[position % world.runningNodes.count].index)
        }
        guard world.run(until: { slots.allSatisfy { $0.value != nil } }, atMost: .seconds(20)) else {
            throw Failure("a node did not respond")
        }
        return slots.compactMap(\.value)
    }

    /// Sends a request about `queue` to a node's SQS endpoint, and runs the simulation until the response arrives.
    /// - Parameter fields: Further members of the request's JSON object, without the braces.
    @discardableResult
    package func sqs(_ action: String, _ queue: String, _ fields: String = "", at nodeIndex: Int? = nil) throws
        -> Response
    {
        let slot = ResponseBox<Response>()
        let name = #""\#(action == "CreateQueue" ? "QueueName" : "QueueUrl")": "\#(queue)""#
        try selectNode(at: nodeIndex).callSQS(action, fields.isEmpty ? name : name + ", " + fields) { slot.value = $0 }
        requests += 1
        world.run(until: { slot.value != nil }, atMost: .seconds(30))
        guard let response = slot.value else { throw Failure("a node did not respond to \(action)") }
        return response
    }

    /// Leases every ready task of `workType`, without waiting.
    package func leaseReadyTasks(for duration: Duration = .seconds(600), at nodeIndex: Int? = nil) throws
        -> [LeasedTask]
    {
        guard let worker = NodeName("worker") else { preconditionFailure("invalid name") }
        let request = LeaseRequest(worker: worker, taskTypes: [Self.workType], limit: 100, leaseDuration: duration)
        guard case .tasks(let tasks, _) = try callService(onNodeAt: nodeIndex, { await $0.workers.leaseTasks(request) })
        else {
            return []
        }
        return tasks
    }

    package func reportOutcome(_ lease: WorkerLease, _ outcome: LeaseOutcome) throws {
        guard
            case .settled(true, _, _)? = try callService({ await $0.workers.reportOutcomes([(lease, outcome)]).first })
        else {
            throw Failure("the outcome of \(lease.attempt.id) was not recorded")
        }
    }

    /// Kills a node and starts it again.
    package func restartNode(_ nodeIndex: Int) throws {
        world.nodes[nodeIndex].crash(.kill)
        world.run(for: .milliseconds(300))
        world.nodes[nodeIndex].start()
        try waitUntilReplicated()
    }

    /// Exports all pages of a backup file, and returns their bytes.
    package func exportBackup(afterEachPage: () throws -> Void = {}) throws -> [UInt8] {
        var (lines, cursor): ([UInt8], String?) = ([], nil)
        repeat {
            let page = try callService { [cursor] service in
                await Self.captureResult { try await service.backups.exportBackup(after: cursor, onlySettings: false) }
            }.get()
            (lines, cursor) = (lines + page.lines, page.next)
            try afterEachPage()
        } while cursor != nil
        return lines
    }

    /// Takes a backup, replaces the simulated cluster with a new, empty cluster, and restores the backup into the new
    /// cluster.
    package func replaceByRestoredBackup(nodes: Int = 1) throws {
        try replace(byRestoring: try exportBackup(), nodes: nodes)
    }

    package func replace(byRestoring lines: [UInt8], nodes: Int, afterPreparing prepare: () throws -> Void = {}) throws
    {
        var settings = world.settings
        settings.seed &+= 1 << 32
        settings.nodes = nodes
        let time = world.nodes[0].clock.microsecondsSince1970
        world.shutDown()
        world = World(settings)
        for node in world.nodes {
            node.clock.jumpWallClock(by: .microseconds(Int64(time) - Int64(node.clock.microsecondsSince1970)))
        }
        try start()
        try prepare()
        try restore(lines)
    }

    package func restore(_ lines: [UInt8]) throws {
        _ = try callService { service in
            await Self.captureResult { try await service.backups.restoreBackup(lines, RestoreOptions()) }
        }
        .get()
    }

    private static func captureResult<Value>(_ body: () async throws -> Value) async -> Result<Value, any Error> {
        do { return .success(try await body()) } catch { return .failure(error) }
    }
}
