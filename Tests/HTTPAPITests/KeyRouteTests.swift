import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import ApusService
import ApusViews
import HTTPTypes
import Testing

@testable import ApusHTTPAPI

@Suite struct KeyRouteTests {
    let api = Routes()

    private func give(_ keys: [[String]?], isRequired: Bool = false) throws {
        let members = try keys.enumerated().map { KeyReport.Member(name: try #require(NodeName("n\($0)")), keys: $1) }
        api.service.update { $0.keys = KeyReport(isRequired: isRequired, members: members) }
    }

    @Test func theKeyIsRequiredOnlyWhenAllHaveOneInCommon() async throws {
        let cases: [([[String]?], String)] = [
            ([["a"], nil], "keys of n1"), ([["a"], [], []], "no cluster key at n1, n2"),
            ([["a"], ["b"]], "no key is at all"),
        ]
        for (keys, words) in cases {
            try give(keys)
            let problem = try await api(.post, "/api/cluster/key/require").problem()
            #expect(problem.status == 409 && problem.detail.contains(words))
            #expect(api.service.settings?.isSealed != true)
        }
        try give([["a", "b"], ["b"]])
        let done = try await api(.post, "/api/cluster/key/require").decoded(as: KeyDocument.self)
        #expect(done.required && done.common == ["b"] && api.service.settings?.isSealed == true)
        #expect(try await !api(.post, "/api/cluster/key/relax").decoded(as: KeyDocument.self).required)
        #expect(api.service.settings?.isSealed == false)
    }

    @Test func eachStepOfAnExchangeIsTold() async throws {
        let steps: [([[String]?], String)] = [
            ([["a"], ["a"]], "nothing is to be done"), ([["a", "b"], ["a"]], "key b is not at n1"),
            ([["a", "b"], ["a", "b"]], "the old one can be removed"), ([["b"], ["a", "b"]], "Keep b"),
        ]
        for (keys, words) in steps {
            try give(keys, isRequired: true)
            #expect(try await api(.get, "/api/cluster/key").decoded(as: KeyDocument.self).advice.contains(words))
        }
    }
}
