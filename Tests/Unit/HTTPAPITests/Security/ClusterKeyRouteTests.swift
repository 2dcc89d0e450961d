import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct ClusterKeyRouteTests {
    let api = RouteHarness()

    private func setMemberKeys(_ keys: [[String]?], isRequired: Bool = false) throws {
        let members = try keys.enumerated().map {
            ClusterKeyReport.Member(name: try #require(NodeName("n\($0)")), keys: $1)
        }
        api.service.update { $0.keys = ClusterKeyReport(isRequired: isRequired, members: members) }
    }

    @Test func keyCanBeRequiredOnlyIfAllMembersShareOne() async throws {
        let cases: [([[String]?], String)] = [
            ([["a"], nil], "keys of n1"), ([["a"], [], []], "the cluster key is missing on n1, n2"),
            ([["a"], ["b"]], "no key in common"),
        ]
        for (keys, expectedText) in cases {
            try setMemberKeys(keys)
            let problem = try await api(.post, "/api/cluster/key/require").problem()
            #expect(
                problem.status == 409 && problem.detail.contains(expectedText) && problem.title.contains("Cluster key"))
            #expect(api.service.settings.lastSeen?.requiresClusterKey != true)
        }
        try setMemberKeys([["a", "b"], ["b"]])
        let done = try await api(.post, "/api/cluster/key/require").decoded(as: ClusterKeyDocument.self)
        #expect(done.required && done.common == ["b"] && api.service.settings.lastSeen?.requiresClusterKey == true)
        #expect(try await !api(.post, "/api/cluster/key/relax").decoded(as: ClusterKeyDocument.self).required)
        #expect(api.service.settings.lastSeen?.requiresClusterKey == false)
    }

    @Test func adviceNamesUnknownKeysLockoutsAndOpenAPI() async throws {
        let stopped = try #require(NodeName("n9"))
        let cases: [([String], @Sendable (inout ClusterKeyReport) -> Void, String)] = [
            (["a", "b"], { $0.absent = [stopped] }, "the keys of n9 are unknown"),
            (["b"], { $0.mismatches = ["n9 is locked out"] }, "n9 is locked out"),
            (["b"], { $0.openAPINotice = "the HTTP API is open" }, "the HTTP API is open"),
        ]
        for (keys, change, expectedText) in cases {
            try setMemberKeys([keys], isRequired: true)
            api.service.update { change(&$0.keys) }
            let advice = try await api(.get, "/api/cluster/key").decoded(as: ClusterKeyDocument.self).advice
            #expect(
                advice.contains(expectedText) && !advice.contains("can now remove") && !advice.contains("no action"))
        }
    }

    @Test func adviceFollowsEachStepOfKeyRotation() async throws {
        let steps: [([[String]?], String)] = [
            ([["a"], ["a"]], "no action needed"), ([["a", "b"], ["a"]], "key b is missing on n1"),
            ([["a", "b"], ["a", "b"]], "you can now remove the old key"), ([["b"], ["a", "b"]], "keep key b"),
        ]
        for (keys, expectedText) in steps {
            try setMemberKeys(keys, isRequired: true)
            #expect(
                try await api(.get, "/api/cluster/key").decoded(as: ClusterKeyDocument.self).advice.contains(
                    expectedText))
        }
    }
}
