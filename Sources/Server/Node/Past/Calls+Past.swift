import ApusHistory
import ApusPrimitives
import ApusWire

// What nodes ask each other of the history and the register. No reply: the files cannot be read now.
extension Call {
    /// Which sheets of a span a node has, and its marks.
    static var sheets: Call<PastQuery, Inventory> {
        .init(.sheets, from: .members, .packed(), .packed(), laterIn: \.past) { past, query, _, reply in
            past.work(in: .history, unread, { try past.history.withLock { try $0.inventory(for: query) } }, done: reply)
        }
    }

    /// What follows the bytes of a sheet that the asker has.
    static var sheetPart: Call<SheetFile, SheetPart> {
        .init(.sheetPart, from: .members, .packed(), .packed(), laterIn: \.past) { past, file, _, reply in
            past.work(in: .history, unread, { try past.history.withLock { try $0.part(after: file) } }, done: reply)
        }
    }

    static var sums: Call<PastShare, PastSums> {
        .init(.sums, from: .members, .packed(), .packed(), laterIn: \.past) { past, share, _, reply in
            let running = past.runningRow()
            past.work(
                in: .history, unread, { try past.history.withLock { try $0.sums(of: share, running: running) } },
                done: reply)
        }
    }

    static var ended: Call<EndedQuery, EndedPage> {
        .init(.ended, from: .members, .packed(), .packed(), laterIn: \.past) { past, query, _, reply in
            past.searchRegister({ try $0.page(query) }, done: reply)
        }
    }

    /// Which of these runs a node hides; or that it is to hide them.
    static var hidden: Call<Hiding, HiddenRuns> {
        .init(.hidden, from: .members, .hiding, .packed(), laterIn: \.past) { past, hiding, _, reply in
            guard hiding.isNews else { return past.searchRegister({ try $0.hidden(among: hiding.runs) }, done: reply) }
            var batch = RegisterBatch()
            batch.hidden = hiding.runs
            past.add(batch)
            reply(HiddenRuns())
        }
    }
}

private let unread = "the response to a history query omits the data of one node"

struct Hiding: Sendable {
    var runs: HiddenRuns
    /// They were purged just now.
    var isNews = false
}

extension PastKeeper {
    /// Once all lines are written that this node has now.
    fileprivate func searchRegister<Value: Sendable>(
        _ job: @escaping @Sendable (RegisterSearch) throws -> Value, done: @escaping @Sendable (Value?) -> Void
    ) {
        writeLines()
        work(in: .writing, unread, {}) { [self] _ in
            work(in: .searching, unread, { [search] in try job(search) }, done: done)
        }
    }
}

extension Codec {
    fileprivate static func packed<Packed: Packable>() -> Codec<Packed> {
        .init({ $0.byteString($1.packed) }, { try Packed(packed: try $0.byteString(upTo: Limits.frameBytes, "past")) })
    }

    fileprivate static var hiding: Codec<Hiding> {
        let runs: Codec<HiddenRuns> = .packed()
        return .init(
            { writer, hiding in
                runs.write(&writer, hiding.runs)
                writer.bool(hiding.isNews)
            }, { Hiding(runs: try runs.read(&$0), isNews: try $0.bool()) })
    }
}

extension Limits {
    /// How long a node may read its files of the past for another one.
    static let pastPatience = Duration.seconds(10)
}
