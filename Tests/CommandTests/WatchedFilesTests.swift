import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

@Suite(.timeLimit(.minutes(1))) struct WatchedFilesTests {
    private func put(_ text: String, at path: String) throws {
        try text.write(toFile: path, atomically: true, encoding: .utf8)
    }

    @Test func filesAreBounded() throws {
        let folder = try TemporaryFolder()
        let files = WatchedFiles(paths: [folder.path + "/key"])
        #expect(throws: WatchedFiles.Unreadable(description: "file `\(folder.path)/key` does not exist")) {
            try files.read()
        }
        #expect(throws: WatchedFiles.Unreadable(description: "`\(folder.path)` is a directory")) {
            try WatchedFiles(paths: [folder.path]).read()
        }
        try put(String(repeating: "x", count: 65_536), at: files.paths[0])
        #expect(try files.read().map(\.count) == [65_536])
        try put(String(repeating: "x", count: 65_537), at: files.paths[0])
        let error = #expect(throws: WatchedFiles.Unreadable.self) { try files.read() }
        #expect(error?.description.contains("limit is 65536 bytes") == true)
        withExtendedLifetime(folder) {}
    }

    @Test func whatIsNotTakenIsOfferedAgainAndWhatIsTakenIsNot() async throws {
        let folder = try TemporaryFolder()
        let path = folder.path + "/key"
        try put("one", at: path)
        let files = WatchedFiles(paths: [path], interval: .milliseconds(2))
        let known = try files.read()
        let (offers, offer) = AsyncStream.makeStream(of: String.self)
        let watch = Task {
            await files.watch(startingWith: known) { look in
                let text = (try? look.get()).map { String(decoding: $0[0], as: UTF8.self) } ?? "unreadable"
                offer.yield(text)
                return text != "bad"
            }
        }
        var offered = offers.makeAsyncIterator()
        try put("two", at: path)
        #expect(await offered.next() == "two")
        try put("bad", at: path)
        #expect(await offered.next() == "bad")
        #expect(await offered.next() == "bad")
        try FileManager.default.removeItem(atPath: path)
        while await offered.next() == "bad" {}
        // The same as what was taken last: who has told of a bad file hears that it is good again.
        try put("two", at: path)
        var next = await offered.next()
        while next == "unreadable" { next = await offered.next() }
        #expect(next == "two")
        watch.cancel()
        await watch.value
        withExtendedLifetime(folder) {}
    }
}
