import ApusTaskExecution
import Foundation
import Testing

@testable import ApusTaskHandlers

@Suite struct WorkDirectoryTests {
    let work: Workspace
    let directory: WorkDirectory

    init() throws {
        work = try Workspace()
        directory = WorkDirectory(work.path + "/inner")
        try FileManager.default.createDirectory(atPath: directory.path, withIntermediateDirectories: false)
        try work.write("secret".utf8, to: "secret")
    }

    @Test(arguments: [
        "", "/etc/passwd", "../secret", "a/../../secret", "a//b", "a/", "./a", ".", "..", "a\u{0}b",
        String(repeating: "x", count: 256),
        Array(repeating: "a", count: HandlerLimits.pathComponents + 1).joined(separator: "/"),
    ])
    func unsafePathsAreRejected(name: String) throws {
        let error = #expect(throws: HandlerError.self) {
            try directory.readFile(name, errorLocation: "file", maxBytes: 100)
        }
        #expect(error?.type == "invalid_payload")
        #expect(throws: HandlerError.self) { try directory.write([1], to: name, for: try work.attempt([])) }
        #expect(throws: HandlerError.self) {
            try directory.append([1], to: name, errorLocation: "file", maxFileBytes: 100)
        }
    }

    @Test func symbolicLinksAreNotFollowed() throws {
        let files = FileManager.default
        try files.createSymbolicLink(atPath: directory.path + "/link", withDestinationPath: "../secret")
        try files.createSymbolicLink(atPath: directory.path + "/up", withDestinationPath: "..")
        for name in ["link", "up/secret"] {
            let error = #expect(throws: HandlerError.self) {
                try directory.readFile(name, errorLocation: "file", maxBytes: 100)
            }
            #expect(error?.type == "file_error")
            #expect(error?.isRetryable == false)
            #expect(throws: HandlerError.self) {
                try directory.append([1], to: name, errorLocation: "file", maxFileBytes: 100)
            }
        }
        #expect(throws: HandlerError.self) { try directory.write([1], to: "up/secret", for: try work.attempt([])) }
        // A symbolic link at the output path is replaced, not followed.
        try directory.write([1], to: "link", for: try work.attempt([]))
        #expect(try work.contents(of: "inner/link") == [1])
        #expect(try work.contents(of: "secret") == Array("secret".utf8))
    }

    @Test func onlyRegularFilesAreRead() throws {
        mkfifo(directory.path + "/pipe", 0o600)
        try FileManager.default.createDirectory(atPath: directory.path + "/folder", withIntermediateDirectories: false)
        for name in ["pipe", "folder"] {
            let error = #expect(throws: HandlerError.self) {
                try directory.readFile(name, errorLocation: "file", maxBytes: 100)
            }
            #expect(error?.message.contains("not a regular file") == true)
        }
    }

    @Test func oversizedFileIsRejected() throws {
        try work.write([UInt8](repeating: 7, count: 100), to: "inner/data")
        #expect(try directory.readFile("data", errorLocation: "file", maxBytes: 100).count == 100)
        let error = #expect(throws: HandlerError.self) {
            try directory.readFile("data", errorLocation: "file", maxBytes: 99)
        }
        #expect(error?.type == "too_large")
    }

    @Test func missingFileErrorNamesTheField() throws {
        let error = #expect(throws: HandlerError.self) {
            try directory.readFile("a/b", errorLocation: "payload.input.file", maxBytes: 1)
        }
        #expect(error?.message.contains("payload.input.file") == true)
        #expect(error?.message.contains("No such file") == true)
    }

    @Test func writeReplacesTheFileAndLeavesNoTemporaryFile() throws {
        try directory.write(Array("one".utf8), to: "out/a", for: try work.attempt([]))
        try directory.write(Array("two!".utf8), to: "out/a", for: try work.attempt([], attempt: 2))
        #expect(try work.contents(of: "inner/out/a") == Array("two!".utf8))
        #expect(try work.names(in: "inner/out") == ["a"])
    }

    @Test func failedWriteLeavesNoTemporaryFile() throws {
        try FileManager.default.createDirectory(atPath: directory.path + "/out/a", withIntermediateDirectories: true)
        #expect(throws: HandlerError.self) { try directory.write([1], to: "out/a", for: try work.attempt([])) }
        #expect(try work.names(in: "inner/out") == ["a"])
    }
}
