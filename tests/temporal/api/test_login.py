"""A browser signs in with a token, and its session is of no use to other sites."""

import base64
import time

import httpx
import pytest

from replace_etcd.api import tokens
from replace_etcd.api.sessions import COOKIE, Sessions
from replace_etcd.api.tokens import TokenFile
from tests.support.clients.site import BROWSER, Visitor, signed_in

LINK = "/replacements?user_cluster=a&plans=true"


async def test_first_page_asks_for_the_login(api):
    assert "Sign in" in (await Visitor(api).open("/")).buttons
    assert (await api.get("/", None)).headers["location"] == "/login"


async def test_login_returns_to_the_link_also_after_a_wrong_token(api):
    ann = Visitor(api)
    refused = await ann.press(await ann.open(LINK), "Sign in", token="retcd_wrong")
    assert (refused.status, "not known" in refused.text, "retcd_wrong" in refused.response.text) == (
        403,
        True,
        False,
    )
    refused = await ann.press(refused, "Sign in", token=api.secrets["monitoring"])
    assert ("lacks the role read" in refused.text, dict(ann.http.cookies)) == (True, {})
    page = await ann.press(refused, "Sign in", token=f" {api.secrets['ann']}\n")
    assert (page.status, page.path, "Signed in as ann" in page.text) == (200, LINK, True)


async def test_login_leads_to_no_other_site(api):
    for wanted in (
        "//other.test",
        "https://other.test",
        "/\\other.test",
        "/\t/other.test",
        "/replacements\r\nX: 1",
    ):
        async with api.by(None) as http:
            answer = await http.post("/login", data={"token": api.secrets["ann"], "next": wanted})
        assert answer.headers["location"] == "/", wanted


@pytest.mark.parametrize(
    ("behind_proxy", "origin", "is_secure"),
    [(False, "http://api.test", False), (True, "https://api.test", True), (True, "http://api.test", False)],
)
async def test_cookie_is_hidden_from_scripts_and_has_no_token(apis, behind_proxy, origin, is_secure):
    api = apis.one(behind_proxy=behind_proxy)
    async with api.by(None, Origin=origin) as http:
        answer = await http.post("/login", data={"token": api.secrets["ann"]})
    cookie, *flags = answer.headers["set-cookie"].split("; ")
    assert set(flags) == {"HttpOnly", "Max-Age=43200", "Path=/", "SameSite=lax", *["Secure"] * is_secure}
    sealed = base64.urlsafe_b64decode(bytes.fromhex(cookie.partition(".")[2]))
    assert api.secrets["ann"].encode() not in sealed


async def test_session_works_in_another_process_until_its_token_is_deleted(apis):
    other = Visitor(apis.one())
    other.http.cookies = (await signed_in(apis.one(), "ann")).http.cookies
    assert (await other.open(LINK)).path == LINK
    apis.tokens_file.write_text(tokens.new_token("ann", ["read"])[1].line)
    assert (await other.open(LINK)).path.startswith("/login")


async def test_logout_ends_the_session_also_for_a_copy_of_the_cookie(api):
    ann, copy, second = await signed_in(api, "ann"), Visitor(api), await signed_in(api, "ann")
    copy.http.cookies = dict(ann.http.cookies)
    page = await ann.press(await ann.open(LINK), "Sign out")
    assert (page.path, dict(ann.http.cookies)) == ("/login", {})
    assert (await copy.open(LINK)).path.startswith("/login")
    assert (await second.open(LINK)).path == LINK


def test_session_expires_and_cannot_be_made_from_the_file_of_tokens(tmp_path):
    secret, token = tokens.new_token("ann", ["read"])
    tokens.add(tmp_path / "tokens", token)
    now = time.time()
    sessions = Sessions(TokenFile(tmp_path / "tokens"), 12, clock=lambda: now)
    cookie = sessions.begin(token, secret)
    for wrong in (sessions.begin(token, token.digest), cookie[:-8], "", "ä.ö", "616e6e.ff", "a.b.c"):
        assert sessions.find(wrong) is None
    now += 12 * 3600 - 1
    assert sessions.find(cookie).token == token
    now += 2
    assert sessions.find(cookie) is None


async def test_cookie_opens_no_json_route(api):
    ann = await signed_in(api, "ann")
    assert COOKIE in ann.http.cookies
    for answer in (
        await ann.http.get("/v1/replacements"),
        await ann.http.post("/v1/replacements", json={"user_cluster": "a"}),
    ):
        assert (answer.status_code, answer.json()["type"]) == (401, "urn:replace-etcd:unauthenticated")


@pytest.mark.parametrize(
    "headers",
    [
        {"Sec-Fetch-Site": "cross-site"},
        {"Sec-Fetch-Site": "same-site"},
        {"Origin": "http://other.test"},
        {"Origin": "null"},
    ],
)
async def test_other_site_cannot_sign_a_browser_in(api, headers):
    async with api.by(None, **headers) as http:
        answer = await http.post("/login", data={"token": api.secrets["ann"]})
    assert (answer.status_code, "set-cookie" in answer.headers) == (403, False)


async def test_attempts_are_limited_and_block_nobody_who_is_signed_in(apis):
    api = apis.one(address_rate_per_minute=1)
    ann, guesser = await signed_in(api, "ann"), Visitor(api)
    answer = await guesser.http.post("/login", data={"token": "retcd_guess"})
    assert (answer.status_code, answer.headers["content-type"]) == (429, "text/html; charset=utf-8")
    assert answer.headers["retry-after"]
    assert (await ann.open(LINK)).status == 200


async def test_programs_and_spreadsheets_are_still_asked_for_a_password(api):
    for path, accepts in (
        ("/replacements", "text/html, image/gif, */*"),
        ("/replacements.csv", BROWSER["Accept"]),
    ):
        answer = await api.get(path, None, headers={"Accept": accepts})
        assert (answer.status_code, answer.headers["www-authenticate"][:5]) == (401, "Basic")
    password = httpx.BasicAuth("", api.secrets["ann"])
    assert (await api.get(LINK, None, auth=password, headers=BROWSER)).status_code == 200


async def test_errors_are_pages_that_lead_back(api):
    ann = await signed_in(api, "ann")
    for path, status in (("/nothing", 404), ("/replacements/unknown", 404), ("/replacements?since=x", 422)):
        page = await ann.open(path)
        assert (page.status, page.links["Now"]) == (status, "/")
    assert (await ann.http.post("/login", content=b"token=%ff")).status_code == 400


async def test_links_have_the_path_of_the_public_url(apis):
    api = apis.one(public_url="https://tools.test/etcd/")
    assert (
        (await api.get(LINK, None, headers=BROWSER)).headers["location"].startswith("/etcd/login?next=%2Frep")
    )
    async with api.by(None) as http:
        answer = await http.post("/login", data={"token": api.secrets["ann"], "next": LINK})
    assert (answer.headers["location"], "Path=/etcd;" in answer.headers["set-cookie"]) == (
        f"/etcd{LINK}",
        True,
    )
    assert 'href="/replacements' not in (await api.get(LINK)).text
