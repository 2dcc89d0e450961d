import ApusPrimitives
import ApusTaskLedger
import Foundation

/// Checks, at the end of a run, the callbacks (webhooks) for finished tasks and workflows. `LedgerHistory` checks at
/// commit time that no run has two callback entries.
///
/// - Every finished task with a callback URL has a delivery task, in its ledger or in the registry.
/// - Every completed delivery task has sent its callback.
/// - Each run is reported under one delivery ID, with the status that clients saw.
/// - No callback is sent for a task without a callback URL.
struct CallbackChecker {
    private let world: World
    private let inspector: ClusterInspector
    private let submissions: Submissions
    private let exemptions: Exemptions

    /// The maximum time from the end of a task until the task that delivers its callback is created and committed.
    private static let maxDelay = Duration.seconds(2)

    private struct Message: Decodable {
        struct Content: Decodable {
            struct Ended: Decodable {
                var id: TaskID
                var run: UInt32
                var status: String
            }

            var type: String
            var data: Ended
        }

        var url: String
        var message: Content
    }

    private struct TaskRun: Hashable {
        var task: TaskID
        var run: UInt32
    }

    /// A task or workflow that a callback may report on.
    private struct Subject {
        var url: String?
        var sentAt: Instant?
        /// Returns the final status that clients saw for a run, or nil if no client saw one.
        var reportedStatus: (UInt32) -> String? = { _ in nil }
    }

    init(_ checker: FinalChecker) {
        world = checker.world
        inspector = checker.inspector
        submissions = checker.submissions
        exemptions = checker.exemptions
    }

    func firstViolation(in records: [TaskID: TaskRecord]) -> Violation? {
        var reported: [TaskRun: (id: TaskID, status: String)] = [:]
        for (id, payload) in world.observations.callbacks {
            // Dropped: the decoding error is safe to lose, because the failure is reported as a violation.
            guard let message = try? JSONDecoder().decode(Message.self, from: Data(payload)) else {
                return makeViolation("the payload of \(id) is not a callback message")
            }
            let content = message.message.data
            guard let subject = callbackSubject(for: content.id, record: records[content.id]) else {
                // The task that this callback reports on was not found, which is not always a violation. The task may
                // be a workflow step that only the registry stores, so its callback URL is unknown. It may also be a
                // dead letter that was purged.
                if submissions.isBulkPurgeRequested(forQueue: nil) || submissions.firstSendTime(of: content.id) != nil
                    || world.redis?.hasResult(of: content.id) == true
                    || inspector.isExemptFromChecks(content.id, sentAt: nil)
                    || exemptions.mayBeLostAfterEviction(content.id)
                {
                    continue
                }
                return makeViolation("\(id) reports on \(content.id), which was never submitted")
            }
            guard !inspector.isExemptFromChecks(content.id, sentAt: subject.sentAt) else { continue }
            guard subject.url == message.url else {
                return makeViolation(
                    "\(message.url) received the callback of \(content.id), whose callback URL is \(subject.url ?? "not set")"
                )
            }
            let run = TaskRun(task: content.id, run: content.run)
            if let before = reported[run], before.id != id || before.status != content.status {
                return makeViolation(
                    "run \(content.run) of \(content.id) was reported as \(content.status) by \(id), but as \(before.status) by "
                        + "\(before.id)")
            }
            reported[run] = (id, content.status)
            if let reportedStatus = subject.reportedStatus(content.run), reportedStatus != content.status {
                return makeViolation(
                    "\(id) reports that \(content.id) is \(content.status), but clients saw \(reportedStatus)")
            }
        }
        let parts = records.keys.filter { records[$0]?.spec.workflow != nil }.sorted()
        for id in submissions.ids + parts {
            guard let subject = callbackSubject(for: id, record: records[id]), subject.url != nil,
                !inspector.isExemptFromChecks(id, sentAt: subject.sentAt)
            else { continue }
            let stored = world.redis?.resultDocument(of: id).flatMap { ReportedOutcome(document: $0) }
            guard let outcome = records[id].flatMap({ ReportedOutcome($0) }) ?? stored, let end = outcome.finishedAt,
                !mayHaveJustEnded(id, finishedAtMilliseconds: end)
            else { continue }
            let delivery = TaskID(after: id, run: outcome.run, endedAt: Timestamp(milliseconds: end))
            let isThere = records[delivery] != nil || world.redis?.hasResult(of: delivery) == true
            guard
                isThere || submissions.isBulkPurgeRequested(forQueue: TaskSpec.deliveryQueue)
                    || exemptions.mayBeLostAfterEviction(delivery)
            else {
                return makeViolation("\(id) is \(outcome), but its callback task \(delivery) does not exist")
            }
            guard records[delivery]?.status == .completed else { continue }
            guard reported[TaskRun(task: id, run: outcome.run)]?.id == delivery else {
                return makeViolation("\(delivery) completed without reporting that \(id) is \(outcome)")
            }
        }
        return nil
    }

    /// Returns whether the task finished so recently that its callback delivery task may not exist yet. The finish time
    /// `end` may come from a clock that is behind, so the end times of the observed handler runs are checked too.
    private func mayHaveJustEnded(_ id: TaskID, finishedAtMilliseconds end: Int64) -> Bool {
        VirtualClock.trueTimestamp(at: world.now).milliseconds - end < Self.maxDelay.milliseconds
            || world.observations.runs(of: id).contains { world.now - ($0.ended ?? world.now) < Self.maxDelay }
    }

    private func callbackSubject(for id: TaskID, record: TaskRecord?) -> Subject? {
        if let known = submissions[id] {
            return Subject(url: known.task.spec.callbackURL, sentAt: known.sentAt) {
                known.reportedOutcomes[$0]?.outcome.status.name
            }
        }
        if let known = submissions.workflows[id] {
            return Subject(url: known.draft.callbackURL, sentAt: known.sentAt) {
                $0 == 1 ? known.reportedStatuses[1]?.name : nil
            }
        }
        guard let record, let part = record.spec.workflow else { return nil }
        return Subject(
            url: record.spec.callbackURL,
            sentAt: submissions.firstSendTime(of: id) ?? submissions.firstSendTime(of: part.workflow))
    }

    private func makeViolation(_ detail: String) -> Violation { Violation(.falseCallback, detail, at: world.now) }
}
