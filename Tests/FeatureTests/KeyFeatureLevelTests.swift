import ApusMutator
import ApusPrimitives
import ApusViews
import Testing

@testable import ApusSimulator

/// The requests that raise the cluster to the feature level at which keys apply across ledgers.
@Suite(.secondTier) struct KeyFeatureLevelTests {
    private let cluster: APICluster

    init() throws { cluster = try APICluster() }

    private func isLevelRaised() throws -> Bool { try cluster.newestView.settings.featureLevel >= 9 }

    private func send(_ method: String, _ path: String, _ body: String) throws {
        let json = body.replacing("WORK", with: #""task_type": "work""#)
            .replacing("NESTED", with: #""task_type": "apus.workflow", "delay": 600, "payload""#)
        let response = try cluster.request(method, "/api/\(path)", json)
        try #require(response.status < 300, "\(response.text)")
    }

    @Test(arguments: [
        ("POST", "workflows", #"{"chain": [{WORK, "ordering_key": "k"}]}"#),
        ("POST", "workflows", #"{"chain": [{WORK, "compensate": {WORK, "ordering_key": "k"}}]}"#),
        ("POST", "workflows", #"{"chain": [{WORK}], "always": {WORK, "fairness_key": "k"}}"#),
        ("POST", "tasks", #"{NESTED: {"chain": [{WORK, "unique": "k"}]}}"#),
        ("POST", "tasks", #"{NESTED: {"chain": [{WORK}], "always": {WORK, "fairness_key": "k"}}}"#),
        ("PUT", "schedules/s", #"{"interval": 600, "task": {WORK, "ordering_key": "k"}}"#),
        ("PUT", "subscriptions/s", #"{"topic": "t", "task": {WORK, "unique": "k"}}"#),
        ("PUT", "subscriptions/s", #"{"topic": "t", "task": {WORK, "fairness_key": "{{topic}}"}}"#),
        ("PUT", "apps/shop", #"{"queues": {"q": {"per_key": {"concurrency": 1}}}}"#),
    ])
    func requestAndItsBackupRaiseTheLevel(method: String, path: String, body: String) throws {
        try send(method, path, body)
        #expect(try isLevelRaised())
        try cluster.replaceByRestoredBackup()
        #expect(try isLevelRaised())
    }

    @Test func olderFeaturesAndDryRunsKeepTheLevel() throws {
        try send("POST", "tasks", #"{WORK, "unique": "k", "fairness_key": "k"}"#)
        try send("POST", "tasks", #"{NESTED: {"chain": [{WORK, "fairness_key": "k"}]}}"#)
        try send("POST", "workflows", #"{"chain": [{WORK, "fairness_key": "k"}], "always": {WORK}}"#)
        try send("PUT", "schedules/s", #"{"interval": 600, "task": {WORK, "fairness_key": "k"}}"#)
        try send("PUT", "subscriptions/s", #"{"topic": "t", "task": {WORK, "fairness_key": "k"}}"#)
        try send("PUT", "apps/shop?dry_run=true", #"{"queues": {"q": {"per_key": {"concurrency": 1}}}}"#)
        #expect(try !isLevelRaised())
        try cluster.replaceByRestoredBackup()
        #expect(try !isLevelRaised())
    }
}
