/// The results, failures, nesting and times of one task's steps, as JSON by step name. The Python library has the same format.
///
/// The latest entries are in the checkpoint. When that exceeds 3 KiB, they move to a new file, which links to the
/// previous file. Each entry is therefore uploaded once, and the checkpoint has a constant size:
///
///     checkpoint: {"apus:steps": {NAME: RESULT}, "apus:failures": {NAME: FAILURE}, "apus:parents": {NAME: NAME},
///                  "apus:timeline": {NAME: TIMES}, "apus:file": {"id": ID, "expires": UNIX_SECONDS}}
///     file:       {"steps": {NAME: RESULT}, "failures": {NAME: FAILURE}, "parents": {NAME: NAME},
///                  "timeline": {NAME: TIMES}, "previous": ID or null}
///
/// The newest entry of a name applies, and a FAILURE of null removes an older one. The RESULT of a sleep is its end in
/// Unix milliseconds. TIMES is only for display: `[START_UNIX_MS, DURATION_MS]` for a step, `[START_UNIX_MS]` for a sleep.
struct StepLog: Sendable {
    /// Still fits into one file after a codec has added a third for base64.
    static let maxEntryBytes = 8 << 20
    private static let memberPrefix = "apus:", fileMember = "apus:file"

    enum Section: String, CaseIterable { case steps, failures, parents, timeline }

    struct Key: Hashable {
        let section: Section
        let name: String
    }

    struct Entry: Equatable {
        let key: Key
        var value: RawJSON
    }

    /// The newest file of the chain, and the time at which the first of its files expires.
    struct FileLink: Codable {
        /// For files that belong to the task. It is a time, the end of the year 9999, because version 1.3 compares it.
        static let never: Int64 = 253_402_300_799

        let id: String
        let expires: Int64
    }

    private var values: [Key: RawJSON] = [:]
    /// The inverse of the section `parents`. It may have outdated names.
    private var children: [String: [String]] = [:]
    /// The entries that are in no file yet, oldest first.
    private(set) var inline: [Entry] = []
    private(set) var file: FileLink?
    /// Whether the entries of the files have been read.
    var isLoaded = true
    /// Counts the changes.
    private(set) var version = 0
    /// The version of the latest durable checkpoint.
    var savedVersion = 0
    private var failuresVersion = 0
    /// The times that enter the timeline once their step has a stored result or failure.
    var pendingTimes: [String: RawJSON] = [:]
    /// Whether an upload has failed, so that this attempt tries no other for the sake of the timeline.
    var omitsTimeline = false

    init() {}

    /// Returns nil if the checkpoint has no steps.
    init?(checkpoint: [RawJSON.Member]) throws {
        guard checkpoint[Self.memberPrefix + Section.steps.rawValue] != nil else { return nil }
        inline = Self.entries(in: checkpoint, prefix: Self.memberPrefix)
        file = try checkpoint[Self.fileMember]?.decode(FileLink?.self)
        isLoaded = file == nil
        addOlder(inline)
    }

    var hasExpiringFiles: Bool { file.map { $0.expires < FileLink.never } ?? false }
    var hasUnsavedFailures: Bool { failuresVersion > savedVersion }
    var allEntries: [Entry] { values.map(Entry.init) }

    // MARK: Entries

    func result(of name: String) -> RawJSON? { values[Key(section: .steps, name: name)] }

    mutating func setResult(_ result: RawJSON, of name: String) {
        put(result, at: Key(section: .steps, name: name))
        updateTimeline(of: name)
    }

    /// A failure is obsolete once the step has a result, unless it occurred after that.
    func failure(of name: String) -> StepFailureRecord? {
        // Dropped: a record that cannot be read, which makes the step run again.
        guard let record = try? values[Key(section: .failures, name: name)]?.decode(StepFailureRecord.self) else {
            return nil
        }
        return record.hasResult == true || result(of: name) == nil ? record : nil
    }

    mutating func setFailure(_ record: StepFailureRecord?, of name: String) {
        let (key, value) = (Key(section: .failures, name: name), record?.json ?? .null)
        guard value != values[key] ?? .null else { return }
        put(value.data.count > Self.maxEntryBytes ? record?.abridged.json ?? .null : value, at: key)
        failuresVersion = version
        updateTimeline(of: name)
    }

    private mutating func updateTimeline(of name: String) {
        let key = Key(section: .timeline, name: name)
        if result(of: name) == nil, failure(of: name) == nil {
            values[key] = nil
            inline.removeAll { $0.key == key }
        } else if let times = pendingTimes.removeValue(forKey: name) {
            put(times, at: key)
        }
    }

    func parent(of name: String) -> String? { values[Key(section: .parents, name: name)]?.string }

    mutating func setParent(_ parent: String, of name: String) throws {
        children[parent, default: []].append(name)
        put(try RawJSON(encoding: parent), at: Key(section: .parents, name: name))
    }

    /// The steps and sleeps inside a step, at any depth.
    func innerNames(of name: String) -> [String] {
        var (names, seen, index) = ([name], Set([name]), 0)
        while index < names.count {
            let outer = names[index]
            names += (children[outer] ?? []).filter { parent(of: $0) == outer && seen.insert($0).inserted }
            index += 1
        }
        return Array(names.dropFirst())
    }

    private mutating func put(_ value: RawJSON, at key: Key) {
        if values.updateValue(value, forKey: key) != nil { inline.removeAll { $0.key == key } }
        inline.append(Entry(key: key, value: value))
        version += 1
    }

    // MARK: Documents

    /// Adds entries that are older than the known ones.
    mutating func addOlder(_ entries: [Entry]) {
        for entry in entries where values[entry.key] == nil {
            values[entry.key] = entry.value
            if entry.key.section == .parents, let parent = entry.value.string {
                children[parent, default: []].append(entry.key.name)
            }
        }
    }

    /// Records that entries are now in the chain that ends with `file`. Those that have changed since remain inline.
    mutating func move(_ entries: [Entry], to file: FileLink?) {
        let moved = Dictionary(entries.map { ($0.key, $0.value) }) { _, newer in newer }
        inline.removeAll { moved[$0.key] == $0.value }
        self.file = file
    }

    func checkpoint(with entries: [Entry]) throws -> RawJSON {
        let link: [RawJSON.Member] = try file.map { [(Self.fileMember, try RawJSON(encoding: $0))] } ?? []
        return try .object(Self.sections(of: entries, prefix: Self.memberPrefix, hasOlderFile: file != nil) + link)
    }

    static func entries(in document: [RawJSON.Member], prefix: String) -> [Entry] {
        Section.allCases.flatMap { section in
            (document[prefix + section.rawValue]?.members ?? []).map {
                Entry(key: Key(section: section, name: $0.name), value: $0.value)
            }
        }
    }

    static func sections(of entries: [Entry], prefix: String, hasOlderFile: Bool) throws -> [RawJSON.Member] {
        try Section.allCases.compactMap { section in
            let needed = entries.filter {
                $0.key.section == section && (hasOlderFile || section != .failures || $0.value != .null)
            }
            guard section == .steps || !needed.isEmpty else { return nil }
            return (prefix + section.rawValue, try .object(needed.map { ($0.key.name, $0.value) }))
        }
    }
}
