public import ApusPrimitives

/// The files of a node's history: its own sheets, copies of those of others, and the marks. Calls block.
///
/// | sheets | are |
/// | --- | --- |
/// | of the newest `Limits.hoursOfMinutes` hours | kept by minutes |
/// | older ones | folded to quarters of an hour |
/// | beyond `Limits.hoursOfQuarters` hours | removed |
///
/// Hours count only if they have a sheet, so a clock that jumps ahead removes nothing. Beyond its room the oldest sheets
/// are folded early, and then removed.
public struct History: Sendable {
    private let folder: any PastFolder
    private let node: NodeName
    private let process: UInt64
    private let room: (bytes: Int, files: Int)
    /// Sheets up to this hour were removed: they are not fetched again.
    private var removedHour = -1
    private static let marksFile = "marks"

    public init(
        in folder: any PastFolder, node: NodeName, process: UInt64,
        room: (bytes: Int, files: Int) = (Limits.historyBytes, Limits.historyFiles)
    ) {
        self.folder = folder
        self.node = node
        self.process = process
        self.room = room
    }

    /// Ascending. A process that was killed while it folded a sheet has left both forms: the minutes come first.
    private func files() throws -> [SheetFile] {
        try folder.sizes().compactMap { SheetFile(name: $0.key, size: $0.value) }
            .sorted { ($0.sheet, $0.isFolded ? 1 : 0) < ($1.sheet, $1.isFolded ? 1 : 0) }
    }

    private func isOwn(_ sheet: Sheet) -> Bool { sheet.node == node && sheet.process == process }

    // MARK: Writing

    public mutating func write(_ row: PastRow) throws {
        let file = SheetFile(Sheet(at: row.at, node: node, process: process))
        try folder.append(Blocks.block(of: row.packed), to: file.name)
        try tidy()
    }

    public func mark(_ new: [PastMark]) throws {
        let known = try marks()
        var merged = known
        merged.add(new)
        if merged != known { try folder.replace(Self.marksFile, with: Blocks.block(of: merged.packed)) }
    }

    private mutating func tidy() throws {
        var files = try files()
        let hours = Set(files.map(\.sheet.hour)).sorted(by: >)
        let firstOfMinutes = hours.prefix(Limits.hoursOfMinutes).last ?? 0
        let firstKept = hours.prefix(Limits.hoursOfQuarters).last ?? 0
        var bytes = files.reduce(0) { $0 + $1.size }
        for (place, file) in files.enumerated() where !file.isFolded && file.sheet.hour != hours.first {
            guard file.sheet.hour < firstOfMinutes || bytes > room.bytes else { break }
            files[place] = try fold(file)
            bytes += files[place].size - file.size
        }
        for (place, file) in files.enumerated() {
            guard file.sheet.hour < firstKept || bytes > room.bytes || files.count - place > room.files else { break }
            try folder.remove(file.name)
            bytes -= file.size
            removedHour = max(removedHour, file.sheet.hour)
        }
    }

    private func fold(_ file: SheetFile) throws -> SheetFile {
        var quarters: [Timestamp: PastRow] = [:]
        for row in try rows(of: file) ?? [] {
            let at = PastStep.quarter.begin(of: row.at)
            quarters[at, default: PastRow(at: at)].add(row)
        }
        let bytes = quarters.sorted { $0.key < $1.key }.flatMap { Blocks.block(of: $0.value.packed) }
        let folded = SheetFile(file.sheet, isFolded: true, size: bytes.count)
        try folder.replace(folded.name, with: bytes)
        try folder.remove(file.name)
        return folded
    }

    // MARK: Copies

    /// What is to be fetched of these files of another node: each with the size that it has here.
    public func lacking(of offered: [SheetFile]) throws -> [SheetFile] {
        let here = Dictionary(try files().map { ($0.sheet, $0) }) { first, _ in first }
        return offered.compactMap { file in
            guard !isOwn(file.sheet), file.sheet.hour > removedHour, file.size > 0 else { return nil }
            guard let known = here[file.sheet] else { return SheetFile(file.sheet, isFolded: file.isFolded) }
            return !known.isFolded && !file.isFolded && known.size < file.size ? known : nil
        }
    }

    /// What follows the size of `file`, `Limits.sheetPartBytes` at most.
    public func part(after file: SheetFile) throws -> SheetPart {
        SheetPart(try folder.read(file.name, from: file.size, count: Limits.sheetPartBytes) ?? [])
    }

    /// - Returns: false: the sheet has changed here meanwhile, and the part is not taken.
    public func keep(_ part: SheetPart, after file: SheetFile) throws -> Bool {
        let sizes = try folder.sizes()
        let other = SheetFile(file.sheet, isFolded: !file.isFolded)
        guard sizes[file.name] ?? 0 == file.size, sizes[other.name] == nil, !part.bytes.isEmpty else { return false }
        try folder.append(part.bytes, to: file.name)
        return true
    }

    // MARK: Reading

    private func marks() throws -> PastMarks {
        let bytes = try folder.read(Self.marksFile, from: 0, count: room.bytes) ?? []
        // Dropped: what is damaged comes back from other nodes.
        return Blocks.bodies(in: bytes).first.flatMap { try? PastMarks(packed: Array(bytes[$0])) } ?? PastMarks()
    }

    /// Nil: there is no such file.
    private func rows(of file: SheetFile, only isWanted: (PastRow.Subject) -> Bool = { _ in true }) throws -> [PastRow]?
    {
        guard let bytes = try folder.read(file.name, from: 0, count: Limits.historyBytes) else { return nil }
        return Blocks.bodies(in: bytes).compactMap { body in
            var unpacker = Unpacker(bytes, in: body)
            return try? PastRow(from: &unpacker, only: isWanted)  // Dropped: a damaged row is a gap in the history.
        }
    }

    public func inventory(for query: PastQuery) throws -> Inventory {
        let files = try files()
        let oldest = files.prefix { $0.sheet.hour == files.first?.sheet.hour }
        let begins = try oldest.compactMap { try rows(of: $0) { _ in false }?.first?.at }
        return Inventory(
            process: process, files: Array(files.filter { query.covers($0.sheet) }.suffix(room.files)),
            marks: try marks(), knownSince: begins.min() ?? files.first?.sheet.begin)
    }

    /// - Parameter running: the row that this process has not written yet.
    public func sums(of share: PastShare, running: PastRow) throws -> PastSums {
        let query = share.query
        let current = Sheet(at: running.at, node: node, process: process)
        let own = try files().map(\.sheet).filter(isOwn)
        var sums = PastSums()
        for sheet in Set(share.files.map(\.sheet) + own + [current]).sorted() where query.covers(sheet) {
            var rows = try rows(of: SheetFile(sheet), only: query.covers)
            if rows == nil, query.step != .minute {
                rows = try self.rows(of: SheetFile(sheet, isFolded: true), only: query.covers)
            }
            sums.add((rows ?? []) + (sheet == current ? [running] : []), for: query)
        }
        return sums
    }
}

extension Limits {
    /// A day, the hour that runs, and the one in which that day began.
    public static let hoursOfMinutes = 26
    /// The same for a week.
    public static let hoursOfQuarters = 170
    /// What the sheets of a node take, with its copies of others.
    public static let historyBytes = 64 << 20
    public static let historyFiles = 8192
    /// Of a sheet, in one message.
    public static let sheetPartBytes = 512 << 10
}
