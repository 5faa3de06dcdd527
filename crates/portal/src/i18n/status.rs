//! Texts of the operators' status page.

crate::texts! {
    /// Texts of the operators' status page.
    pub(crate) struct StatusTexts {
        area: "Operations", "系統運作";
        title: "Cluster status", "叢集狀態";
        denied_title: "Access denied", "拒絕存取";
        denied: "Your certificate does not belong to a registered operator, or the operator is retired.", "你的證書不屬於已登記的操作員，或該操作員已停用。";
        unreadable_title: "The cluster cannot be read", "無法讀取叢集";
        unreadable: "No node responds, or the nodes refuse the portal's script certificate. The portal's log has the reason. If the nodes are down, people cannot log in. Run tidemark doctor, and follow docs/runbooks/alerts.md#no-leader.", "沒有節點回應，或節點拒絕了入口網站的腳本證書。原因載於入口網站的日誌。如節點已停止運作，用戶將無法登入。請執行 tidemark doctor，並按照 docs/runbooks/alerts.md#no-leader 處理。";
        refresh_on: "Refresh every 10 seconds", "每 10 秒更新";
        refresh_off: "Stop refreshing", "停止更新";
        reported_by: "Reported by node", "報告節點";
        simulated: "simulated clock", "模擬時鐘";
        healthy: "Healthy", "正常";
        warning: "Warning", "警告";
        error: "Needs attention", "須即時處理";
        outage: "People cannot log in", "用戶無法登入";
        codes_paused: "One-time passwords are refused for a moment", "一次性密碼暫時不獲接納";
        silent_nodes: "Nodes that did not respond to this page", "沒有回應本頁的節點數目";
        cause: "Cause", "原因";
        next_step: "Next step", "下一步";
        runbook: "Runbook", "操作手冊";

        primary: "Primary centre", "主數據中心";
        secondary: "Secondary centre", "後備數據中心";
        serving: "Serving", "服務中";
        not_serving: "Not serving", "待命";
        no_quorum: "No quorum", "節點不足半數";
        node: "Node", "節點";
        leader: "Leader", "領導者";
        follower: "Follower", "跟隨者";
        learner: "Learner", "學習者";
        stopped: "Stopped", "已停止";
        unreachable: "Unreachable", "無法連接";
        frozen: "Frozen", "已凍結";
        stalled: "Stalled", "停滯";
        behind: "Entries behind", "落後項目";
        lag: "Lag", "延遲";
        replication: "Replication", "複寫";
        strict: "Strict", "嚴格同步";
        synchronous: "Synchronous", "同步";
        asynchronous: "Asynchronous", "非同步";
        degraded: "Degraded", "已降級";
        interrupted: "Interrupted", "中斷";

        session: "Session", "時段";
        no_session: "No session is planned.", "未有安排時段。";
        centre: "Centre", "數據中心";
        opens: "Opens", "開始";
        closes: "Closes", "結束";
        stage: "Stage", "狀態";
        business_day: "Business day", "營業日";
        planned: "Planned", "已安排";
        not_held: "Not held", "未有舉行";
        opening: "Opening", "開啟中";
        open: "Open", "進行中";
        opened_early: "Opened early", "已提早開啟";
        not_closed: "Ended, not closed", "已過時，未有關閉";
        not_served: "Due, not served", "已到時，未有服務";
        closed: "Closed", "已結束";
        rolled_over: "Rolled over", "已結轉";
        abandoned: "Abandoned", "已放棄";
        timetable: "Timetable", "時間表";

        branch: "Branch", "分支";
        no_branch: "No branch is open. All changes are permanent.", "目前沒有分支，所有變更均會保留。";
        main_paused: "Main line (paused)", "主線（已暫停）";
        main_not_paused: "Main line (not paused)", "主線（未暫停）";
        boundary: "Boundary entry", "分界項目";
        changes: "Changes to discard", "將捨棄的變更";
        must_repeat: "To repeat or waive", "須重做或豁免";
        rollover_due: "Automatic rollover", "自動結轉";

        promotion: "Promotion", "升為主中心";
        single_centre: "There is no secondary centre to promote.", "沒有可升級的後備數據中心。";
        possible: "Possible", "可以進行";
        not_ready: "Not ready", "未就緒";
        reachable: "Reachable nodes", "可連接的節點";
        loss: "Data loss", "數據損失";
        loss_none: "None", "沒有";
        loss_none_if_fenced: "None if the primary confirms fencing, otherwise unknown", "如主數據中心確認已隔離則沒有，否則不明";
        loss_unknown: "Unknown", "不明";

        witness: "Witness", "見證者";
        witness_address: "Address", "地址";
        witness_mode: "Mode", "模式";
        mode_manual: "Manual", "手動";
        mode_observe: "Observe", "觀察";
        mode_automatic: "Automatic", "自動";
        witness_unusable: "Unavailable", "無法使用";
        witness_overridden: "Overridden", "已被操作員推翻";
        witness_no_record: "No current record", "沒有最新記錄";
        witness_in_sync: "Secondary in sync", "後備數據中心已同步";
        witness_may_degrade: "Primary may degrade", "主數據中心可降級";
        witness_may_promote: "Secondary may promote", "後備數據中心可升級";
        automatic_promotion: "Automatic promotion", "自動升為主中心";
        automatic_ready: "Ready", "已就緒";
        automatic_off: "Off", "關閉";
        standing_order: "Standing order signed by", "常設指令簽署人";
        observed: "Would last have promoted", "最近一次原會升級的時間";
    }
}
