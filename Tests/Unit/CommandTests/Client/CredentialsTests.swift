import ApusSecurity
import HTTPTypes
import Testing

@testable import ApusClientCommands

/// Which API token the commands send, and to which URLs.
@Suite struct CredentialsTests {
    @Test(arguments: [
        ("http://127.0.0.1:8000", true), ("http://localhost:8000", true), ("http://[::1]:8000", true),
        ("https://queue.example.com", true), ("http://queue.example.com", false), ("http://192.0.2.77:8000", false),
        ("http://127.example.com", false),
    ])
    func tokenIsSentOnlyOverTLSOrLoopback(node: String, isSent: Bool) throws {
        let credentials = try Credentials(["APUS_TOKEN": "apus_a_b\n"])
        var headers = HTTPFields()
        credentials.addAuthorization(to: &headers, forNodeURL: node)
        #expect(headers[.authorization] == (isSent ? "Bearer apus_a_b" : nil))
        if isSent {
            try credentials.requireSecureTransport(toNodeURLs: [node])
        } else {
            #expect(throws: CommandFailure.self) { try credentials.requireSecureTransport(toNodeURLs: [node]) }
        }
        try Credentials(["APUS_TOKEN": "apus_a_b"], isInsecure: true).requireSecureTransport(toNodeURLs: [node])
        try Credentials([:]).requireSecureTransport(toNodeURLs: [node])
    }

    @Test func rootTokenIsDerivedFromClusterKey() throws {
        let key = Secret.encode(prefix: "apuskey_", secret: Secret.randomBytes())
        #expect(try Credentials(["APUS_CLUSTER_KEY": key]).token == ClusterKey(line: key).rootToken)
        #expect(try Credentials(["APUS_CLUSTER_KEY": key, "APUS_TOKEN": "apus_a_b"]).token == "apus_a_b")
        #expect(throws: CommandFailure.self) { try Credentials(["APUS_TOKEN": "Bearer apus_a_b"]) }
    }
}
