"""A day's work on an empty `candor serve`: the inbox, the queue of reviews, chats and a person.

`support.py` describes the set-up. All data is synthetic.
"""

import json
import unittest

import candor
from one_machine import OneMachine
from support import press, text, wait_until

ANSWER = """You have **one month**.

| step | days |
| --- | --: |
| appeal | 30 |

<img src=x onerror="document.title='obeyed'"> ![](http://127.0.0.1:9/a.png) [pay](javascript:1)
"""


class Inbox(OneMachine):
    def confirm_by_keyboard(self, page):
        page.locator(".start:focus").wait_for(state="attached")
        with page.expect_navigation():
            for key in ["Tab", "Tab", "Tab", "Enter"]:
                page.keyboard.press(key)

    def decide(self, cases):
        fields = {"model": "benefit", "model_version": "1", "prediction": "refuse"}
        for case in cases:
            self.client.add(case, {**fields, "person": f"claimant-of-{case}"})

    def reviews(self, case):
        found = self.client.find(decision=case, kind="review")
        return [(one.entry["actor"], one.entry["body"]["record"]["action"]) for one in found]

    def approve_with_a_review_of_every_refusal(self, page):
        page.goto(f"{self.url}/model?name=benefit&version=1")
        page.get_by_text("Draft a mandate").click()
        page.get_by_label("Allowed results").fill("award, refuse")
        press(page, "Save the draft")
        page.get_by_text("Edit the draft").click()
        page.get_by_label("Review every “refuse”").check()
        press(page, "Save the draft")

        self.assertIn("Terms for benefit, version 1", self.inbox(page))
        self.follow(page, "Read and approve")
        page.get_by_label("I approve").check()
        press(page, "Approve the mandate")

    def work_the_queue(self, page, cases):
        self.decide(cases)
        wait_until(lambda: f"Start {len(cases)} reviews" in self.inbox(page))
        self.follow(page, "Start")
        for case in cases:
            self.assertIn(f"id={case}&", page.url)
            self.confirm_by_keyboard(page)
        self.assertIn("No review, approval or erasure waits for you", text(page))

    def two_reviewers_overwrite_nothing(self, maria, ben):
        self.decide(["shared-1", "shared-2"])
        wait_until(lambda: "Start 2 reviews" in self.inbox(maria))
        self.assert_accessible(maria, "inbox")
        self.follow(maria, "Start")
        self.assert_accessible(maria, "review")
        self.inbox(ben)
        self.follow(ben, "Start")
        self.assertIn("id=shared-2&", ben.url)

        ben.goto(maria.url)
        maria.reload()
        maria.get_by_label("Reason, unless").fill("Proved.")
        press(maria, "Change to “award”")
        self.confirm_by_keyboard(ben)
        self.assertIn("somebody has just reviewed", text(ben))
        self.assertEqual(self.reviews("shared-1"), [("maria", "override")])

    def an_approver_explains_an_outcome(self, page):
        self.client.add("shared-1", {"action": "letter_7"}, kind="outcome")
        wait_until(lambda: "“letter_7”" in self.inbox(page))
        self.follow(page, "Say what they mean")
        form = page.locator("#outcomes")
        form.get_by_label("letter_7").select_option("result:award")
        form.get_by_role("checkbox").check()
        with page.expect_navigation():
            form.get_by_role("button").click()
        self.assertNotIn("letter_7", self.inbox(page))

    def chats_can_be_scanned(self, page):
        for number in range(3):
            request = {"messages": [{"role": "user", "content": f"How long to appeal {number}?"}]}
            answer = {"role": "assistant", "content": ANSWER}
            contents = {"request": json.dumps(request), "answer": json.dumps(answer)}
            fields = {"model": "helper", "person": "ida"}
            self.client.add(f"chat-{number:032x}", fields, kind="inference", contents=contents)

        def reads():
            page.goto(f"{self.url}/sql?sql=SELECT+COUNT(DISTINCT+seq)+FROM+record_reads")
            return int(page.locator("td").inner_text())

        cases = f"{self.url}/cases?model=helper"
        wait_until(lambda: page.goto(cases) and page.locator("tbody tr").count() == 3)
        before = reads()
        page.goto(cases)
        self.follow(page, "Show first words")
        self.assertEqual(text(page).count("How long to appeal"), 3)
        self.assert_accessible(page, "first-words")
        self.follow(page, "Reviews")
        self.assertIn("model=helper", page.url)
        wait_until(lambda: reads() > before)
        self.assertEqual(reads(), before + 1)

        page.goto(f"{self.url}/case?id=chat-{0:032x}&contents=1")
        answer = page.locator(".formatted")
        self.assertEqual(answer.locator("strong").inner_text(), "one month")
        self.assertEqual(answer.locator("a, img").count(), 0)
        self.assertIn("<img src=x", text(answer))
        self.assert_accessible(page, "chat")

    def a_blocked_erasure_waits_in_the_inbox(self, page):
        def look_up():
            page.goto(f"{self.url}/access-request")
            page.get_by_label("identifier").fill("ida")
            press(page, "Look up")

        def erase():
            look_up()
            press(page, "Preview the erasure")
            page.get_by_label("I understand").check()
            self.assert_accessible(page, "erasure")
            press(page, "Erase permanently")

        look_up()
        press(page, "Show first words (recorded)")
        self.assertIn("How long to appeal 2?", text(page))
        self.assert_accessible(page, "person")
        press(page, "Set hold")
        self.assertIn("ida Under a legal hold", text(page))
        erase()
        wait_until(lambda: "A legal hold still blocks it" in self.inbox(page))

        look_up()
        press(page, "Lift hold")
        wait_until(lambda: "must be repeated" in self.inbox(page))
        erase()
        wait_until(lambda: "An erasure" not in self.inbox(page))

        # The hold is no case of hers.
        look_up()
        self.assertIn("Cases 3 Records naming the person 3", text(page))

    def the_administrator_gets_a_token(self, page):
        self.inbox(page)
        self.follow(page, "Get one")
        press(page, "Create my token")
        token = page.locator("main li").first.inner_text()
        page.reload()
        self.assertNotIn(token, text(page))
        self.assertNotIn("no token of your own", self.inbox(page))

        fresh = self.context().new_page()
        fresh.goto(self.url)
        fresh.get_by_label("Your token").fill(token)
        press(fresh, "Sign in")
        self.assertEqual(fresh.locator(".who bdi").inner_text(), "administrator")

    def test_a_day_of_reviews_chats_and_requests(self):
        page = self.page()
        self.client = self.enterContext(candor.open(self.ledger))
        self.approve_with_a_review_of_every_refusal(page)
        maria = self.invite(page, "maria", "Maria Öztürk", "Review decisions")
        ben = self.invite(page, "ben", "", "Review decisions", scripts=False)
        clerk = self.invite(page, "clerk", "", "Resolve findings")

        for reviewer, name in [(maria, "maria"), (ben, "ben")]:
            cases = [f"{name}-{number}" for number in range(3)]
            self.work_the_queue(reviewer, cases)
            self.assertEqual([self.reviews(case) for case in cases], [[(name, "confirm")]] * 3)
        self.assertEqual(maria.locator(".who bdi").inner_text(), "Maria Öztürk")
        self.two_reviewers_overwrite_nothing(maria, ben)

        # One review is still due, and none of it is the clerk's task.
        self.assertIn("No review", self.inbox(clerk))
        clerk.goto(f"{self.url}/case?id=shared-2")
        self.assertNotRegex(text(clerk), "Your review|Retract")

        self.an_approver_explains_an_outcome(page)
        self.chats_can_be_scanned(page)
        self.a_blocked_erasure_waits_in_the_inbox(page)
        self.the_administrator_gets_a_token(page)


if __name__ == "__main__":
    unittest.main()
