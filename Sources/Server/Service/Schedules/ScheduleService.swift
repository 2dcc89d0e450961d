/// Creates, updates and lists schedules.
public protocol ScheduleService: Sendable {
    /// Creates or updates a schedule.
    func setSchedule(_ draft: ScheduleDraft) async -> ScheduleOutcome

    /// Returns the schedule called `name`, or all schedules sorted by name if `name` is nil. Each report includes the
    /// status from the node that fires the schedule.
    func schedules(named name: String?) async -> [ScheduleReport]
}
