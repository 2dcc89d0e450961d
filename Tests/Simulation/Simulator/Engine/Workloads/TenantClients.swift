import ApusHTTPAPI
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// Simulated clients of a multi-tenant application. They send bursts of tasks from every source through the HTTP API,
/// with shared fairness, ordering and deduplication keys, and change the queue's limits per key during the bursts.
///
/// `@unchecked`: used only on the simulation thread.
final class TenantClients: @unchecked Sendable {
    /// What the tasks of one burst have in common.
    struct Burst {
        let tenant: String
        let policy: SharedKey.Policy?
        let isDisrupted: Bool
    }

    static let schedulePrefix = "tenant-"

    let clients: Clients
    let world: World
    var random: SeededGenerator
    var requests: [TenantRequest] = []
    /// The topics whose subscriptions were confirmed.
    var subscribedTopics: Set<String> = []  // Bound: one entry per shared key, and one for no key.
    private let report: (Violation) -> Void

    init(_ clients: Clients, report: @escaping (Violation) -> Void) {
        self.clients = clients
        self.report = report
        world = clients.world
        random = SeededGenerator(seed: clients.plan.seed, for: "clients of tenants")
    }

    func scheduleOperations() {
        let operations = clients.plan.operations.filter { $0.kind == .tenantBurst }
        if !operations.isEmpty, random.drawBool(percent: 70) { changeLimits() }
        for operation in operations {
            world.schedule(after: .milliseconds(Int64(operation.at))) { [self] in sendBurst(operation) }
        }
    }

    private func sendBurst(_ operation: Operation) {
        random = SeededGenerator(seed: operation.salt)
        let burst = Burst(
            tenant: random.drawBool(percent: 70) ? "large" : "small",
            policy: random.pickWeighted([(nil, 4), (.ordered, 2)] + SharedKey.Policy.allCases.map { ($0, 1) }),
            isDisrupted: random.drawBool(percent: 40))
        for _ in 0..<Int.random(in: 3...8, using: &random) {
            after(atMostMilliseconds: 3000) { [self] in submitFromRandomSource(in: burst) }
        }
        if random.drawBool(percent: 20) { after(atMostMilliseconds: 3000) { [self] in changeLimits() } }
        if random.drawBool(percent: 5) { after(atMostMilliseconds: 3000) { [self] in clients.startBackup(operation) } }
    }

    private func changeLimits() {
        let concurrency = random.pickWeighted([("null", 2), ("1", 3), ("2", 3), ("3", 1)])
        let rate = random.pickWeighted([("null", 4), ("2", 1), ("5", 1)])
        send(
            "PATCH", "/api/queues/\(TenantRequest.queue)",
            #"{"per_key": {"concurrency": \#(concurrency), "rate_limit": \#(rate)}}"#)
    }

    /// Deletes the schedules that remain because a request was lost or applied late.
    func deleteSchedules() {
        for name in clients.groundTruth.view?.settings.schedules.map(\.name) ?? []
        where name.hasPrefix(Self.schedulePrefix) {
            send("DELETE", "/api/schedules/\(name)")
        }
    }

    /// Sometimes cancels and retries the task or workflow at `path`, whatever its status is by then.
    func disrupt(_ path: String) {
        if random.drawBool(percent: 35) { after(atMostMilliseconds: 3000) { [self] in send("DELETE", path) } }
        for _ in 0..<Int.random(in: 0...2, using: &random) {
            world.schedule(after: .milliseconds(Int64.random(in: 0...6000, using: &random))) { [self] in
                send("POST", path + "/retry", "{}")
            }
        }
    }

    // MARK: Calls

    func after(atMostMilliseconds delay: Int, _ action: @escaping @Sendable () -> Void) {
        world.schedule(after: .milliseconds(Int64(random.drawLogUniform(in: 1...delay))), action)
    }

    /// Sends a request once to a random node, and calls `onSuccess` if it is confirmed.
    func send(
        _ method: String, _ path: String, _ body: String = "",
        onSuccess: @escaping @Sendable (APICluster.Response) -> Void = { _ in }
    ) {
        guard let node = world.nodes.indices.filter(clients.isReachable).randomElement(using: &random),
            let api = world.nodes[node].api
        else { return }
        clients.callService("\(method) \(path)", at: node) { _ in
            let (status, bytes) = await api.sendRequest(
                method: method, path: path, body: Array(body.utf8), headers: [:])
            return APICluster.Response(status: status, body: bytes)
        } _: { [self] response in
            guard let response else { return }
            let text =
                "node \(node) responds to \(method) \(path) \(body): \(response.status) \(response.text.prefix(300))"
            clients.eventLog.record(world.now, text)
            if response.status < 300 { return onSuccess(response) }
            // A node may not know the workers' task type yet, and a dependency may have been lost with Redis.
            guard [400, 405, 422, 500].contains(response.status), !response.text.contains("unknown-task-type"),
                !response.text.contains("tasks that do not exist")
            else { return }
            report(Violation(.impossibleOutcome, text, at: world.now))
        }
    }
}
