import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand
@testable import ApusNodeHost

@Suite(.timeLimit(.minutes(1))) struct WatchedFilesTests {
    private func writeFile(_ text: String, at path: String) throws {
        try text.write(toFile: path, atomically: true, encoding: .utf8)
    }

    @Test func missingOrOversizedFileIsUnreadable() throws {
        let directory = try TemporaryDirectory()
        let files = WatchedFiles(paths: [directory.path + "/key"])
        #expect(throws: WatchedFiles.Unreadable(description: "file `\(directory.path)/key` does not exist")) {
            try files.read()
        }
        #expect(throws: WatchedFiles.Unreadable(description: "`\(directory.path)` is a directory")) {
            try WatchedFiles(paths: [directory.path]).read()
        }
        try writeFile(String(repeating: "x", count: 65_536), at: files.paths[0])
        #expect(try files.read().map(\.count) == [65_536])
        try writeFile(String(repeating: "x", count: 65_537), at: files.paths[0])
        let error = #expect(throws: WatchedFiles.Unreadable.self) { try files.read() }
        #expect(error?.description.contains("limit is 65536 bytes") == true)
        withExtendedLifetime(directory) {}
    }

    @Test func rejectedContentIsOfferedAgainButAcceptedContentIsNot() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.path + "/key"
        try writeFile("one", at: path)
        var files = WatchedFiles(paths: [path])
        files.interval = .milliseconds(2)
        let known = try files.read()
        let (offers, offer) = AsyncStream.makeStream(of: String.self)
        let watch = Task { [files] in
            await files.watchForChanges(from: known) { contents in
                let text = (try? contents.get()).map { String(decoding: $0[0], as: UTF8.self) } ?? "unreadable"
                offer.yield(text)
                return text != "bad"
            }
        }
        var offered = offers.makeAsyncIterator()
        try writeFile("two", at: path)
        #expect(await offered.next() == "two")
        try writeFile("bad", at: path)
        #expect(await offered.next() == "bad")
        #expect(await offered.next() == "bad")
        try FileManager.default.removeItem(atPath: path)
        while await offered.next() == "bad" {}
        // Restoring the last accepted content is reported too, so that the caller can clear its warning about the bad
        // file.
        try writeFile("two", at: path)
        var next = await offered.next()
        while next == "unreadable" { next = await offered.next() }
        #expect(next == "two")
        watch.cancel()
        await watch.value
        withExtendedLifetime(directory) {}
    }
}
