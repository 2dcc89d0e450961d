import ApusAPIModel
import ApusEventLoop
import ApusPrimitives
import ApusService
import ApusTaskLedger
import Foundation

/// Polls the tasks that event stream clients follow, and sends an event for each change until the task finishes.
final class TaskFollower {
    private struct Followed {
        var clients: [ObjectIdentifier: EventClient] = [:]  // Bound: one entry per connection.
        var state: State?
        var last: StreamEvent?
        var isFinished = false
        /// Identifies the loop that currently polls this task. A late response from an earlier loop carries a different
        /// ID and is ignored.
        var pollID = 0
    }

    /// The task fields that are compared between polls. A difference triggers an event. Timestamps are not compared,
    /// because the node that owns the task recomputes them, so they can differ even if the task has not changed.
    private struct State: Hashable {
        let status: TaskStatus
        let run: UInt32
        let attempt: UInt32
        let interruptions: UInt32
        let worker: NodeName?
        let priority: Priority
        let isCancelRequested: Bool
        let progress: TaskProgress?

        init(_ task: TaskSnapshot) {
            (status, run, attempt, interruptions) = (task.status, task.run, task.attempt, task.interruptions)
            (worker, priority, progress) = (task.worker, task.spec.priority, task.progress)
            isCancelRequested = task.isCancelRequested
        }
    }

    private let service: any ClusterService
    private let scheduler: any Scheduler
    private let event: (TaskID, TaskDocument?) -> StreamEvent?
    private var followed: [TaskID: Followed] = [:]  // Bound: at most `Limits.followedTasks` entries per client.
    private var lastPollID = 0

    /// Creates a follower with no tasks.
    ///
    /// - Parameter event: Creates an event from a task's document. The document is nil if no node stores the task any
    ///   more.
    init(
        _ service: any ClusterService, on scheduler: any Scheduler,
        event: @escaping (TaskID, TaskDocument?) -> StreamEvent?
    ) {
        self.service = service
        self.scheduler = scheduler
        self.event = event
    }

    func follow(_ ids: [TaskID], for client: EventClient) {
        for id in ids {
            let isNew = followed[id].map(\.isFinished) ?? true
            if isNew {
                lastPollID += 1
                followed[id, default: Followed()].pollID = lastPollID
                followed[id]?.isFinished = false
            }
            followed[id]?.clients[ObjectIdentifier(client)] = client
            if let last = followed[id]?.last { client.send(last) }
            if isNew { pollTask(id, pollID: lastPollID) }
        }
    }

    func removeClient(_ client: EventClient) {
        for id in followed.keys {
            followed[id]?.clients[ObjectIdentifier(client)] = nil
            if followed[id]?.clients.isEmpty == true { followed[id] = nil }
        }
    }

    private func pollTask(_ id: TaskID, pollID: Int) {
        Task(executorPreference: scheduler.taskExecutor) { [service, follower = LoopBound(self, on: scheduler)] in
            let lookup = await service.tasks.task(id, wait: nil)
            follower.execute { $0.publishChangesAndScheduleNextPoll(from: lookup, of: id, pollID: pollID) }
        }
    }

    private func publishChangesAndScheduleNextPoll(from lookup: TaskLookup, of id: TaskID, pollID: Int) {
        guard let known = followed[id], known.pollID == pollID else { return }
        // Poll less often as more tasks are followed, so that the polls do not overload the nodes that own those tasks.
        var delay = max(Limits.eventPollInterval, .milliseconds(followed.count))
        switch lookup {
        case .found(let task):
            let state = State(task)
            if state != known.state {
                followed[id]?.state = state
                notifyFollowers(of: id, document: TaskDocument(task, isSummary: true))
            }
            followed[id]?.isFinished = task.status.isFinal
            // Each poll transfers the whole task, so tasks with large payloads are polled less often.
            delay += .nanoseconds(100 * Int64(task.spec.payload.count))
        case .archived(let document):
            followed[id]?.isFinished = true
            // Events are buffered for slow clients, so they omit payloads and results, which may be large.
            // Dropped: a decoding error, because clients still get the final event, only without the task's document.
            var summary = try? JSONDecoder().decode(TaskDocument.self, from: Data(document))
            summary?.payload = nil
            summary?.checkpoint = nil
            summary?.result = nil
            notifyFollowers(of: id, document: summary)
        case .unknown, .expired:
            followed[id]?.isFinished = true
            notifyFollowers(of: id, document: nil)
        case .unavailable: break
        }
        guard followed[id]?.isFinished == false else { return }
        _ = scheduler.schedule(after: delay) { [self] in
            if followed[id]?.pollID == pollID { pollTask(id, pollID: pollID) }
        }
    }

    private func notifyFollowers(of id: TaskID, document: TaskDocument?) {
        guard let event = event(id, document) else { return }
        followed[id]?.last = event
        for client in followed[id]?.clients.values ?? [:].values { client.send(event) }
    }
}

extension Limits {
    /// The maximum number of tasks that one client can follow.
    static let followedTasks = 20
}
