public import ApusViews

/// The response body of `PUT` and `DELETE /api/apps/{app}`: the changes that were made, or would be made in a dry run.
public struct AppReportDocument: ResponseDocument {
    @Field("name") var name: String
    @Field("dry_run", "True if the changes were only reported, not applied.") var isDryRun: Bool
    @Field("added", "New entries, such as types/resize, queues/images or schedules/nightly.") var added: [String]
    @Field("changed") var changed: [String]
    @Field("removed", "Entries that the app no longer declares.") var removed: [String]
    @Field("kept") var unchanged: [String]
    @Field("overridden", "Entries that are overridden by a manual setting or by another app.") var overridden: [String]

    public init() {}

    public init(_ name: String, from before: ClusterSettings, to after: ClusterSettings, isDryRun: Bool) {
        self.name = name
        self.isDryRun = isDryRun
        (added, changed, removed, unchanged, overridden) = ([], [], [], [], [])
        let (old, new) = (before.app(named: name), after.app(named: name))
        classifyChanges(
            pathPrefix: "types", old: old?.types ?? [], new: new?.types ?? [], nameOfPart: \.name,
            isEffective: { after.defaultOptionsJSON(ofTaskType: $0.name) == $0.defaults })
        classifyChanges(
            pathPrefix: "queues", old: old?.queues ?? [], new: new?.queues ?? [], nameOfPart: \.name,
            isEffective: { queue in queue.fields.allSatisfy { after.queueSettings(named: queue.name).hasSetting($0) } })
        classifyChanges(
            pathPrefix: "schedules", old: old?.schedules ?? [], new: new?.schedules ?? [], nameOfPart: \.name,
            isEffective: { after.schedule(named: $0.name)?.version == $0.version })
    }

    private mutating func classifyChanges<Part: Equatable>(
        pathPrefix kind: String, old: [Part], new: [Part], nameOfPart name: @escaping (Part) -> String,
        isEffective: (Part) -> Bool
    ) {
        let before = Dictionary(old.map { (name($0), $0) }, uniquingKeysWith: { first, _ in first })
        let names = Set(new.map(name))
        func paths(where isIncluded: (Part) -> Bool) -> [String] {
            new.filter(isIncluded).map { "\(kind)/\(name($0))" }
        }
        added += paths { before[name($0)] == nil }
        changed += paths { part in before[name(part)].map { $0 != part } ?? false }
        unchanged += paths { before[name($0)] == $0 }
        overridden += paths { !isEffective($0) }
        removed += old.map(name).filter { !names.contains($0) }.map { "\(kind)/\($0)" }
    }
}
