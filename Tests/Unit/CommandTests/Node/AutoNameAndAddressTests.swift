import ApusEventLoop
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand
@testable import ApusNodeHost

/// `--name auto`, `--name hostname` and `--advertise auto`.
@Suite struct AutoNameAndAddressTests {
    private let directory: TemporaryDirectory

    init() throws { directory = try TemporaryDirectory() }

    private func claimDirectory() throws -> AutoNamedDirectory {
        var warnings: [String] = []
        defer { #expect(warnings == []) }
        return try AutoNamedDirectory.acquire(in: directory.path + "/data", forCluster: "default", warnings: &warnings)
    }

    /// Writes the identity file of a node that has started once but has not installed a view.
    private func writeIdentityFile(_ path: String, _ name: String, cluster: String = "default") throws {
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        try "apus 1\nname \(name)\ncluster \(cluster)\ndisk 1\nstore 2\n"
            .write(toFile: path + "/node", atomically: false, encoding: .utf8)
    }

    @Test func concurrentNodesGetDistinctNamesAndDirectories() throws {
        let (first, second) = (try claimDirectory(), try claimDirectory())
        #expect(first.name != second.name && first.path != second.path)
        #expect(first.path == "\(directory.path)/data/\(first.name)")
    }

    @Test func releasedDirectoryIsReusedWithSameName() throws {
        let first = try claimDirectory()
        try writeIdentityFile(first.path, first.name.rawValue)
        #expect(try claimDirectory().name != first.name, "the address is in use")
        first.lock.release()
        let again = try claimDirectory()
        #expect(again.name == first.name && again.path == first.path)
    }

    @Test func existingDataDirectoryIsAdoptedWithItsName() throws {
        try writeIdentityFile(directory.path + "/data", "node-7")
        let claimed = try claimDirectory()
        #expect(claimed.name.rawValue == "node-7" && claimed.path == directory.path + "/data")
        _ = withExtendedLifetime(claimed.lock) { #expect(throws: (any Error).self) { try claimDirectory() } }
    }

    @Test func directoryOfAnotherClusterIsNotClaimed() throws {
        try writeIdentityFile(directory.path + "/data/node-9", "node-9", cluster: "other")
        #expect(try claimDirectory().name.rawValue != "node-9")
    }

    @Test func explicitNameReusesAutoNamedDirectory() throws {
        try writeIdentityFile(directory.path + "/data/node-9", "node-9")
        let sources = SettingSources(flags: [.name: "node-9", .data: directory.path + "/data"])
        var settings = try NodeSettings(sources, processors: 1)
        var warnings: [String] = []
        #expect(try settings.configuration.resolveNameAndDirectory(warnings: &warnings) == nil)
        #expect(
            settings.configuration.dataDirectory == directory.path + "/data/node-9"
                && settings.configuration.workDirectory == settings.configuration.dataDirectory + "/work")
    }

    @Test(arguments: [
        ("Queue-1.example.org", "queue-1"), ("q1", "q1"), ("localhost", nil), ("localhost.localdomain", nil),
        ("10.0.0.1", nil), ("auto", nil), ("(none)", nil), ("", nil),
    ])
    func newNodeIsNamedAfterItsHost(hostName: String, name: String?) {
        #expect(
            (try? HostNodeName.resolve(dataDirectory: directory.path + "/data", hostName: hostName))?.rawValue == name)
    }

    @Test func storedNameTakesPrecedenceOverHostName() throws {
        try writeIdentityFile(directory.path + "/data", "node-1")
        let sources = SettingSources(flags: [.name: "hostname", .data: directory.path + "/data"])
        var settings = try NodeSettings(sources, processors: 1)
        var warnings: [String] = []
        #expect(try settings.configuration.resolveNameAndDirectory(warnings: &warnings) == nil)
        #expect(settings.configuration.name.rawValue == "node-1")
    }

    @Test func autoAdvertiseFindsNumericIPv4Address() throws {
        let address = try AdvertiseAddress.detectLocalAddress(
            routingTo: [Address(host: "127.0.0.1", port: 6379)], ipv4Only: true)
        #expect(isNumericHost(address) && !address.contains(":"))
    }
}
