import ApusPrimitives
import ApusTaskLedger

/// Checks the tasks of published messages at the end of a run. `SubmittedTopics` checks each response to a publisher,
/// and `WorkflowChecker` checks that a message finishes with the status that its tasks imply.
///
/// - An unacknowledged message either has all its tasks or does not exist.
/// - An acknowledged message has exactly the tasks that the response listed, in a ledger or in the registry.
/// - The failure of one task does not stop the other tasks: each has completed, or has used all its attempts.
struct TopicChecker {
    private let world: World
    private let inspector: ClusterInspector
    private let submissions: Submissions
    private let exemptions: Exemptions
    private let exemptUntil: Instant?

    init(_ checker: FinalChecker) {
        world = checker.world
        inspector = checker.inspector
        submissions = checker.submissions
        exemptions = checker.exemptions
        exemptUntil = checker.groundTruth.exemptUntil
    }

    func firstViolation(in records: [TaskID: TaskRecord]) -> Violation? {
        guard !submissions.topics.topics.isEmpty else { return nil }
        var tasks: [TaskID: [TaskRecord]] = [:]
        for id in records.keys.sorted() {
            guard let record = records[id], let part = record.spec.workflow, part.workflow != id else { continue }
            tasks[part.workflow, default: []].append(record)
        }
        for id in records.keys.sorted() {
            guard let root = records[id], root.spec.kind == .workflow, let topic = SubmittedTopics.topic(of: root.spec),
                let message = submissions.topics[topic], !inspector.isExemptFromChecks(id, sentAt: message.sentAt)
            else { continue }
            if let problem = messageProblem(of: root, tasks: tasks[id] ?? [], topic: topic, message: message) {
                return makeViolation("\(topic), published as \(id), \(problem)")
            }
        }
        for topic in submissions.topics.topics {
            guard let message = submissions.topics[topic], let reported = message.tasks else { continue }
            for (name, id) in reported.sorted(by: { $0.key < $1.key })
            where records[id] == nil && !inspector.isExemptFromChecks(id, sentAt: message.sentAt) {
                guard world.redis?.hasResult(of: id) != true, !exemptions.mayBePurged(id),
                    !exemptions.mayBeLostAfterEviction(id)
                else {
                    continue
                }
                return Violation(.lost, "\(id), the task of \(topic) for \(name), does not exist", at: world.now)
            }
        }
        return nil
    }

    private func messageProblem(
        of root: TaskRecord, tasks: [TaskRecord], topic: String, message: SubmittedTopics.Message
    ) -> String? {
        let hasAllRecords =
            world.redis?.hasResult(of: root.id) != true && !submissions.isBulkPurgeRequested(forQueue: nil)
        if let reported = message.tasks, message.id == root.id {
            let ids = Set(reported.values)
            if let other = tasks.first(where: { !ids.contains($0.id) }) { return "has the unexpected task \(other.id)" }
            if hasAllRecords, tasks.count != ids.count { return "has \(tasks.count) of its \(ids.count) tasks" }
        } else if hasAllRecords {
            let versions = tasks.map { ($0.spec.workflow?.ref ?? "", SubmittedTopics.subscriptionVersion(of: $0.spec)) }
            let problem = submissions.topics.fanOutProblem(
                ofTopic: topic, subscriptionVersions: Dictionary(versions, uniquingKeysWith: { first, _ in first }),
                from: message.sentAt,
                to: submissions.topics.firstSeenTime(of: root.id) ?? world.now, exemptUntil: exemptUntil)
            if let problem { return problem }
        }
        for task in tasks {
            let runs = world.observations.runs(of: task.id)
            switch task.status {
            case .completed where runs.contains { $0.end == .completed }: continue
            case .failed where task.failure?.type == "poison" && runs.count >= 3: continue
            case .failed where message.script.outcome == .failsPermanently || runs.count > task.spec.retry.maxRetries:
                continue
            default:
                return "has \(task.id) for \(task.spec.workflow?.ref ?? ""), which is \(task.status.name) "
                    + "(\(task.failure?.type ?? "")) after \(runs.count) attempts"
            }
        }
        return nil
    }

    private func makeViolation(_ detail: String) -> Violation { Violation(.falseMessage, detail, at: world.now) }
}
