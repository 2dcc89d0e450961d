import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

/// `--name auto` and `--advertise auto`.
@Suite struct OwnPlaceTests {
    private let folder: TemporaryFolder

    init() throws { folder = try TemporaryFolder() }

    private func take() throws -> AutoNamedDirectory {
        var warnings: [String] = []
        defer { #expect(warnings == []) }
        return try AutoNamedDirectory.acquire(in: folder.path + "/data", of: "default", warnings: &warnings)
    }

    /// As a node leaves it that was started once, and has installed no view.
    private func use(_ path: String, _ name: String, cluster: String = "default") throws {
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        try "apus 1\nname \(name)\ncluster \(cluster)\ndisk 1\nstore 2\n"
            .write(toFile: path + "/node", atomically: false, encoding: .utf8)
    }

    @Test func twoThatStartTogetherAreTwo() throws {
        let (first, second) = (try take(), try take())
        #expect(first.name != second.name && first.path != second.path)
        #expect(first.path == "\(folder.path)/data/\(first.name)")
    }

    @Test func theFolderKeepsTheName() throws {
        let first = try take()
        try use(first.path, first.name.rawValue)
        #expect(try take().name != first.name, "it is in use")
        first.lock.release()
        let again = try take()
        #expect(again.name == first.name && again.path == first.path)
    }

    @Test func aFolderOfBeforeIsThatOfTheNode() throws {
        try use(folder.path + "/data", "node-7")
        let own = try take()
        #expect(own.name.rawValue == "node-7" && own.path == folder.path + "/data")
        _ = withExtendedLifetime(own.lock) { #expect(throws: (any Error).self) { try take() } }
    }

    @Test func anotherClustersFolderIsLeftAlone() throws {
        try use(folder.path + "/data/node-9", "node-9", cluster: "other")
        #expect(try take().name.rawValue != "node-9")
    }

    @Test func whoIsNamedLaterGoesOnWithHisFolder() throws {
        try use(folder.path + "/data/node-9", "node-9")
        let sources = SettingSources(flags: [.name: "node-9", .data: folder.path + "/data"])
        var settings = try NodeSettings(sources, processors: 1)
        var warnings: [String] = []
        #expect(try settings.resolveNameAndDirectory(warnings: &warnings) == nil)
        #expect(settings.data == folder.path + "/data/node-9" && settings.work == settings.data + "/work")
    }

    @Test func theAddressIsThatWhichLeadsToTheOthers() async throws {
        let address = try await AdvertiseAddress.detect([Address(host: "127.0.0.1", port: 6379)], ipv4Only: true)
        #expect(isNumericHost(address) && !address.contains(":"))
    }
}
