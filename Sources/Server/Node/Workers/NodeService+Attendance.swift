import ApusPrimitives
import ApusService
import ApusWire

/// Who is there of the workers, as all nodes know it together.
extension NodeService {
    func lease(_ request: LeaseRequest) async -> LeaseAnswer {
        let visit = node.attendance.enter(request, at: node.now)
        if let app = request.card.app { actors.past.saw(version: app, serving: request.taskTypes) }
        let answer = await grant(request)
        node.attendance.leave(visit, isLost: Task.isCancelled, at: node.now)
        return answer
    }

    func workforce() async -> Workforce { workforce(await everybody()) }

    func workforce(_ all: Everybody) -> Workforce { Workforce(nodes: workers(all), workers: workerReports(all)) }

    private func workerReports(_ all: Everybody) -> [WorkerSummary] {
        var reports: [NodeName: WorkerSummary] = [:]
        for (note, place) in notes(all) { reports[note.name] = WorkerSummary(note, at: place) }
        for share in all.answers.sorted(by: { $0.key < $1.key }).flatMap(\.value.shares) {
            // The node at which it asked is gone, perhaps.
            var report = reports[share.worker] ?? WorkerSummary(name: share.worker, state: .silent)
            report.busy += Int(share.count)
            report.runs += share.runs.map { WorkerSummary.Run(task: $0.task, taskType: $0.taskType, since: $0.since) }
            reports[share.worker] = report
        }
        return reports.values.sorted { $0.name < $1.name }.map { report in
            var report = report
            report.runs = Array(
                report.runs.sorted { ($0.since, $0.task) < ($1.since, $1.task) }.prefix(Limits.toldRuns))
            return report
        }
    }

    /// Each worker once, from the node that has heard of it last.
    func notes(_ all: Everybody) -> [(WorkerNote, at: NodeName)] {
        var notes: [NodeName: (WorkerNote, at: NodeName)] = [:]
        for (place, status) in all.answers.sorted(by: { $0.key < $1.key }) {
            for var note in status.workers {
                guard let (other, otherPlace) = notes[note.name] else {
                    notes[note.name] = (note, place)
                    continue
                }
                note.isShared = note.isShared || other.isShared || note.isBeside(other)
                if note.silence <= other.silence {
                    notes[note.name] = (note, place)
                } else {
                    notes[note.name] = (other, otherPlace)
                    notes[note.name]?.0.isShared = note.isShared
                }
            }
        }
        return Array(notes.values)
    }
}

extension WorkerNote {
    /// Whether requests of this name wait at two nodes, and have for so long that one process cannot just have gone from one to the other.
    fileprivate func isBeside(_ other: WorkerNote) -> Bool {
        guard let asking, let others = other.asking else { return false }
        return card.isOfOther(than: other.card) || min(asking, others) > Limits.movingTime
    }
}

extension WorkerSummary {
    fileprivate init(_ note: WorkerNote, at node: NodeName) {
        self.init(
            name: note.name, state: note.isSilent ? .silent : note.isStopping ? .stopping : .alive, card: note.card,
            taskTypes: note.taskTypes, queues: note.queues, slots: Int(note.card.slots ?? note.limit), node: node,
            silence: note.silence, isShared: note.isShared)
        hasMoreTypes = taskTypes.count == Limits.toldTypes
        hasMoreQueues = queues.count == Limits.toldTypes
    }
}

extension Limits {
    fileprivate static let movingTime = Duration.seconds(2)
}
