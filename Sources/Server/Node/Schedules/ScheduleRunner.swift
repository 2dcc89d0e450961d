import ApusEventLoop
import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Fires the schedules that this node is responsible for. Each schedule has one responsible node, called its home. To
/// find the home, the schedule's ordering key is mapped to a shard, and the shard to a ledger. The home is that
/// ledger's primary.
///
/// `Timetable` determines the next firing, and `TaskOwner` records the decision about each firing as an entry in that
/// ledger. Schedules follow this node's wall clock. A timer wakes this runner when the next schedule is due, and at
/// least every `Limits.scheduleAlarm` in case the clock was changed.
final class ScheduleRunner {
    private let node: NodeContext
    private let alarm: Alarm<Timestamp>
    private var timetable = Timetable()

    init(_ node: NodeContext) {
        self.node = node
        alarm = Alarm(on: node.scheduler)
    }

    /// The number of schedules that missed their last firing.
    var lateCount: Int { timetable.late.count }

    func stop() { alarm.cancel() }

    func install(_ view: View, on queue: isolated OwnedQueue) {
        let me = StoreHolder(name: node.name, store: node.profile.store)
        var plans: [Timetable.Plan] = []
        if view.member(node.identity) != nil {
            for schedule in view.settings.schedules {
                guard let ledger = view.homeLedger(ofSchedule: schedule.name), ledger.primary == me else { continue }
                plans.append(
                    Timetable.Plan(
                        name: schedule.name, version: schedule.version, term: ledger.term.rawValue,
                        since: schedule.since, catchUp: schedule.catchUp, isPaused: schedule.isPaused))
            }
        }
        var zones: [String: TimeZoneRules] = [:]
        timetable.install(plans, at: node.timestamp) { plan throws(ScheduleError) in
            guard let schedule = view.settings.schedule(named: plan.name),
                let home = view.homeLedger(ofSchedule: plan.name)
            else {
                throw ScheduleError("the schedule does not exist")
            }
            return (
                try ScheduleTiming(schedule, zones: &zones),
                queue.owner.lastFiring(ofSchedule: plan.name, version: plan.version, in: home.id)
            )
        }
        setAlarmForNextFiring(on: queue)
    }

    private func setAlarmForNextFiring(on queue: isolated OwnedQueue) {
        guard let at = timetable.nextEvaluation else { return alarm.cancel() }
        let remaining = Duration.milliseconds(at.milliseconds - node.timestamp.milliseconds)
        let wait = min(max(remaining, .microseconds(100)), Limits.scheduleAlarm)
        alarm.set(for: at, after: wait) { [self] in fireDueSchedules(on: queue) }
    }

    private func fireDueSchedules(on queue: isolated OwnedQueue) {
        let now = node.timestamp
        // Limit the number of firings per turn of the event loop. Schedules that are still due afterwards fire in a
        // later turn.
        for _ in 0..<Limits.firingsPerTurn {
            guard let due = timetable.nextDueFiring(at: now) else { break }
            if let problem = fireScheduleReturningProblem(due, on: queue) {
                timetable.scheduleRetry(of: due, reason: problem, at: now)
            } else {
                timetable.markDecided(due)
            }
        }
        logMissedFirings()
        queue.scheduleTurn()
        setAlarmForNextFiring(on: queue)
    }

    private func logMissedFirings() {
        for missed in timetable.takeMissedFirings() {
            node.logger.warning(
                "a schedule missed runs",
                metadata: [
                    "schedule": "\(missed.name)", "times": "\(missed.times.map(\.rfc3339).joined(separator: ", "))",
                    "reason": "\(missed.reason ?? "no node was available to start them")",
                ])
        }
    }

    /// A warning about the schedules that missed their last firing, or an empty list if none did. A schedule stops
    /// being reported after its next successful firing.
    var warnings: [String] {
        let late = timetable.late
        guard let first = late.first, let time = first.times.last else { return [] }
        let others =
            late.count == 1 ? "" : " (\(MessageText.formatCount(late.count - 1, "other schedule")) also missed a run)"
        return [
            "schedule \(first.name) missed its run at \(time.rfc3339), because "
                + "\(first.reason ?? "no node was available to start it")\(others); submit the task manually if you need it, "
                + "and set \"catch_up\": \"one\" to make up missed runs automatically"
        ]
    }

    /// Fires a due schedule once, subject to its overlap policy. Returns nil on success, or the reason why the schedule
    /// cannot fire now.
    private func fireScheduleReturningProblem(_ due: Timetable.Due, on queue: isolated OwnedQueue) -> String? {
        guard let view = queue.view, let schedule = view.settings.schedule(named: due.name),
            let home = view.homeLedger(ofSchedule: due.name)
        else { return "the schedule no longer exists" }
        guard !queue.isDraining else { return "\(node.name) is draining" }
        if let fault = queue.faultReason { return fault }
        guard !queue.owner.isPaused else { return "\(node.name) cannot accept tasks without a quorum" }
        guard !node.isDiskFull else { return "the disk of \(node.name) is full" }
        guard !node.isDiskCongested else { return "the disk of \(node.name) is too slow" }
        var spec: TaskSpec
        do throws(WireError) { spec = try TaskSpec(encoded: schedule.task) } catch {
            return "the schedule's task cannot be decoded: \(error)"
        }
        view.settings.queueSettings(named: spec.queue).applyDefaults(schedule.inherited, to: &spec)
        let jitter = DueFirings.jitterMilliseconds(
            forFiringAt: due.time, scheduleName: due.name, version: due.version, maximum: UInt64(schedule.jitter))
        // The jitter delay counts from the scheduled time. If this firing is already late, subtract the lateness from
        // the delay.
        let late = UInt64(max(0, node.timestamp.milliseconds - due.time.milliseconds))
        spec = spec.makeSpec(
            forFiring: Firing(schedule: due.name, version: due.version, time: due.time),
            delayMilliseconds: jitter > late ? jitter - late : 0)
        spec.idempotency?.window = node.configuration.firingKeyRetention
        guard
            let id = queue.owner.makeTaskIDs(
                for: home.id, count: 1, microsecondsSinceEpoch: node.scheduler.microsecondsSince1970
            )
            .first
        else {
            return "a task ID could not be generated"
        }
        let number = queue.commits.nextRequestNumber()
        do throws(KeyedRejection) {
            let decision = try queue.owner.fireSchedule(
                taskSpec: spec, taskID: id, overlapPolicy: schedule.overlap, homeLedger: home.id, requestID: number,
                at: node.now,
                timestamp: node.timestamp, into: &queue.effects)
            switch decision {
            case .decided(let outcome):
                queue.whenCommitted(requestNumber: number) { isCommitted in
                    guard isCommitted else { return }
                    self.timetable.recordFiring(FiringRecord(time: due.time, outcome: outcome), for: due)
                }
                return nil
            case .queueFull: return "queue \(spec.queue) is full"
            }
        } catch {
            switch error {
            case .notHome: return "\(node.name) does not currently own the schedule"
            case .moving: return "the schedule is moving to another node"
            case .full: return "\(node.name) has no capacity for more tasks"
            case .keysFull: return "\(node.name) has no capacity for more idempotency keys"
            }
        }
    }

    /// Returns the status of the named schedule or, if `name` is nil, of all schedules that this node fires.
    func statuses(ofScheduleNamed name: String?) -> [ScheduleStatus] {
        timetable.scheduleStates(named: name).map {
            ScheduleStatus(name: $0.name, version: $0.version, recent: $0.recent, problem: $0.problem)
        }
    }
}

extension View {
    /// Returns the ledger whose primary fires the schedule, or nil if this view does not list that ledger.
    func homeLedger(ofSchedule name: String) -> LedgerAssignment? {
        let shard = KeyShard(of: TaskSpec.scheduleOrderingKey(forSchedule: name), in: .ordering)
        return ledger(shards[shard.rawValue])
    }
}

extension Limits {
    /// The maximum delay before a change of the wall clock is noticed.
    static let scheduleAlarm = Duration.seconds(10)
    /// The maximum number of schedule firings in one turn of the event loop.
    static let firingsPerTurn = 256
}
