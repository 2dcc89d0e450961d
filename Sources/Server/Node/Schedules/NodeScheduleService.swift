import ApusPrimitives
import ApusSchedules
import ApusService
import ApusTaskLedger
import ApusViews

/// Creates, updates and lists schedules. Schedules are stored in the cluster's settings, and the status of each one is
/// fetched from the node that fires it.
struct NodeScheduleService: ScheduleService {
    let node: NodeContext

    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome {
        let known = await node.typeService.submittableTypes(including: Set(draft.task.requiredTypes))
        guard known.contains(draft.task.type) || draft.task.type == TaskSpec.backupType else {
            return .unknownTaskType(nearest: nearestName(to: draft.task.type, among: known))
        }
        if let type = draft.task.requiredTypes.dropFirst().first(where: { !known.contains($0) }) {
            return .unknownNestedType(type, nearest: nearestName(to: type, among: known))
        }
        guard draft.task.callbackURL == nil || node.configuration.signsCallbacks else { return .callbackUnsigned }
        let schedule: ScheduleSettings
        do throws(ScheduleError) {
            schedule = try scheduleSettings(of: draft)
        } catch {
            return .unknownTimeZone(error.description)
        }
        let isNew = node.settings?.schedule(named: draft.name) == nil
        switch await node.settingsService.changeSettings(.schedule(schedule)) {
        case .applied(let settings):
            var zones: [String: TimeZoneRules] = [:]
            guard let saved = settings.schedule(named: draft.name) else {
                return .unconfirmed("schedule \(draft.name) was saved, but has since been deleted")
            }
            let report = scheduleReport(for: saved, timeZoneCache: &zones)
            return isNew ? .created(report) : .changed(report)
        case .rejected(let rejection): return .rejected(rejection)
        case .unavailable(let reason): return .unavailable(reason)
        case .unconfirmed(let reason): return .unconfirmed(reason)
        }
    }

    /// Converts a draft to the form that is stored in the settings. Throws if this node does not know the draft's time
    /// zone.
    func scheduleSettings(of draft: ScheduleDraft) throws(ScheduleError) -> ScheduleSettings {
        let now = Timestamp(milliseconds: min(max(node.timestamp.milliseconds, 0), Limits.lastMillisecond))
        let schedule = ScheduleSettings(
            name: draft.name, timing: draft.timing, jitter: draft.jitter, overlap: draft.overlap,
            catchUp: draft.catchUp, isPaused: draft.isPaused, inherited: draft.inherited, task: draft.task.encoded,
            since: now)
        var zones: [String: TimeZoneRules] = [:]
        _ = try ScheduleTiming(schedule, zones: &zones)
        return schedule
    }

    func schedules(named name: String?) async -> [ScheduleReport] {
        guard let view = node.view else { return [] }
        let wanted = view.settings.schedules.filter { name == nil || $0.name == name }
        guard !wanted.isEmpty else { return [] }
        let responses = await node.fanOut.callAllNodes(.schedules, name, within: Limits.statusTimeout).responses
        var zones: [String: TimeZoneRules] = [:]
        return wanted.map { schedule in
            var report = scheduleReport(for: schedule, timeZoneCache: &zones)
            guard let home = view.homeLedger(ofSchedule: schedule.name), home.isAvailable(in: view) else {
                report.problem = "the node that runs this schedule is down, and no replica is available"
                return report
            }
            report.home = home.primary.name
            let statuses = responses[home.primary.name] ?? []
            guard let status = statuses.first(where: { $0.name == schedule.name && $0.version == schedule.version })
            else {
                report.problem = "\(home.primary.name), which runs this schedule, has not reported its status"
                return report
            }
            report.recent = status.recent
            report.problem = status.problem ?? report.problem
            return report
        }
    }

    /// Builds a schedule's report from the settings alone, without the status from the node that fires the schedule.
    private func scheduleReport(for schedule: ScheduleSettings, timeZoneCache: inout [String: TimeZoneRules])
        -> ScheduleReport
    {
        var task = TaskSpec(type: "unreadable")
        var next: [Timestamp] = []
        var problem: String?
        do {
            task = try TaskSpec(encoded: schedule.task)
            let timing = try ScheduleTiming(schedule, zones: &timeZoneCache)
            var last = max(node.timestamp, schedule.since)
            while !schedule.isPaused, next.count < Limits.nextFirings, let time = timing.nextFiring(after: last) {
                next.append(time)
                last = time
            }
        } catch {
            problem =
                "\(node.name) cannot read this schedule and will not run it: \(error); upgrade the node or recreate the schedule"
        }
        return ScheduleReport(
            draft: ScheduleDraft(
                name: schedule.name, timing: schedule.timing, jitter: schedule.jitter, overlap: schedule.overlap,
                catchUp: schedule.catchUp, isPaused: schedule.isPaused, task: task, inherited: schedule.inherited),
            version: schedule.version, createdAt: schedule.createdAt, changedAt: schedule.since, next: next, home: nil,
            problem: problem)
    }
}

extension Limits {
    /// The number of upcoming firing times in a schedule's report.
    static let nextFirings = 5
}
